//! The objects of Gateway API, with only the fields that Kontiki uses.
//!
//! Every node caches all routes, so lists are boxed slices and rarely used fields are boxed. Enums
//! are kept as strings, so that an unknown value results in a status condition instead of a
//! decoding error.

/// Defines parts of objects. A missing field has the default of its type.
macro_rules! parts {
    ($($(#[$doc:meta])* $name:ident { $($(#[$how:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, serde::Deserialize, serde::Serialize)]
        #[serde(rename_all = "camelCase", default)]
        pub struct $name {
            $(
                $(#[$how])*
                #[serde(skip_serializing_if = "crate::types::is_default")]
                pub $field: $type,
            )*
        }
    )*};
}

mod gateways;
mod routes;

use std::collections::BTreeSet;

pub use gateways::*;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kontiki_annotations::guards::is_read;
use kontiki_api::{
    Object,
    typed::{self, DecodeError},
};
use kontiki_client::ObjectKey;
use kontiki_json::Value;
pub use routes::*;
use serde::{Deserialize, Deserializer, Serialize, de::Error};
use serde_json::value::RawValue;

/// The API group of all kinds.
pub const GROUP: &str = "gateway.networking.k8s.io";

/// The GatewayClass that the leader creates.
pub const CLASS: &str = "kontiki";

/// `spec.controllerName` of the classes that nodes serve.
pub const CONTROLLER: &str = "kontiki.dev/gateway";

/// A status as JSON text, which is small and keeps what other controllers have written.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct RawStatus(Option<Box<RawValue>>);

impl RawStatus {
    /// The status; null if the object has none.
    pub fn value(&self) -> Value {
        self.0.as_ref().and_then(|raw| serde_json::from_str(raw.get()).ok()).unwrap_or_default()
    }

    fn is_missing(&self) -> bool {
        self.0.is_none()
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Reads metadata without managed fields.
fn metadata<'de, D: Deserializer<'de>>(from: D) -> Result<ObjectMeta, D::Error> {
    let object = format!("{{\"metadata\":{}}}", <&RawValue>::deserialize(from)?.get());
    typed::decode_metadata(object.as_bytes()).map_err(D::Error::custom)
}

/// Reads the metadata of a route. Only the annotations that the proxy reads are kept, because the
/// others often hold a copy of the route.
fn route_metadata<'de, D: Deserializer<'de>>(from: D) -> Result<ObjectMeta, D::Error> {
    let mut metadata = ObjectMeta { labels: None, owner_references: None, ..metadata(from)? };
    if let Some(annotations) = &mut metadata.annotations {
        annotations.retain(|key, _| is_read(key));
    }
    metadata.annotations.take_if(|annotations| annotations.is_empty());
    Ok(metadata)
}

fn annotations(metadata: &ObjectMeta) -> impl Iterator<Item = (&String, &String)> {
    metadata.annotations.iter().flatten().filter(|(key, _)| is_read(key))
}

macro_rules! objects {
    ($($name:ident $spec:ident $kind:literal $resource:literal $namespaced:literal $meta:literal;)*) => {$(
        #[doc = concat!("An object of the kind ", $kind, ".")]
        #[derive(Clone, Debug, Default, Deserialize, Serialize)]
        #[serde(default)]
        pub struct $name {
            #[serde(deserialize_with = $meta)]
            pub metadata: ObjectMeta,
            pub spec: $spec,
            #[serde(skip_serializing_if = "RawStatus::is_missing")]
            pub status: RawStatus,
        }

        /// Compares namespace, name, UID, spec and the annotations that the proxy reads. The status
        /// and all other metadata are ignored.
        impl PartialEq for $name {
            fn eq(&self, other: &Self) -> bool {
                (self.namespace(), self.name(), self.uid(), &self.spec)
                    == (other.namespace(), other.name(), other.uid(), &other.spec)
                    && annotations(&self.metadata).eq(annotations(&other.metadata))
            }
        }

        impl Object for $name {
            const GROUP: &'static str = GROUP;
            const VERSION: &'static str = "v1";
            const KIND: &'static str = $kind;
            const RESOURCE: &'static str = $resource;
            const NAMESPACED: bool = $namespaced;

            fn decode(json: &[u8]) -> Result<Self, DecodeError> {
                serde_json::from_slice(json)
                    .map_err(|error| DecodeError { kind: $kind, reason: error.to_string() })
            }
            fn encode(&self) -> Vec<u8> {
                let fields = serde_json::to_string(self).expect("objects serialise to JSON");
                let fields = &fields[1..];
                format!(r#"{{"apiVersion":"{GROUP}/v1","kind":"{}",{fields}"#, $kind).into_bytes()
            }
            fn read(value: &Value) -> Result<Self, DecodeError> {
                Self::decode(value.to_string().as_bytes())
            }
            fn to_value(&self) -> Value {
                serde_json::from_slice(&self.encode()).expect("objects serialise to JSON")
            }
            fn metadata(&self) -> &ObjectMeta {
                &self.metadata
            }
            fn metadata_mut(&mut self) -> &mut ObjectMeta {
                &mut self.metadata
            }
        }
    )*};
}

objects! {
    GatewayClass GatewayClassSpec "GatewayClass" "gatewayclasses" false "metadata";
    Gateway GatewaySpec "Gateway" "gateways" true "metadata";
    ListenerSet ListenerSetSpec "ListenerSet" "listenersets" true "metadata";
    ReferenceGrant ReferenceGrantSpec "ReferenceGrant" "referencegrants" true "metadata";
    BackendTlsPolicy BackendTlsPolicySpec "BackendTLSPolicy" "backendtlspolicies" true "metadata";
    HttpRoute RouteSpec "HTTPRoute" "httproutes" true "route_metadata";
    GrpcRoute RouteSpec "GRPCRoute" "grpcroutes" true "route_metadata";
    TlsRoute RouteSpec "TLSRoute" "tlsroutes" true "route_metadata";
    TcpRoute RouteSpec "TCPRoute" "tcproutes" true "route_metadata";
    UdpRoute RouteSpec "UDPRoute" "udproutes" true "route_metadata";
}

/// A route of any kind.
pub trait Route: Send + Sync {
    fn kind(&self) -> RouteKind;
    fn key(&self) -> ObjectKey;
    fn meta(&self) -> &ObjectMeta;
    fn spec(&self) -> &RouteSpec;
    fn status(&self) -> &RawStatus;

    /// Returns the Services that the route names, whether or not it may use them.
    fn services(&self) -> BTreeSet<ObjectKey> {
        let namespace = self.key().namespace;
        let backends = self.spec().rules.iter().flat_map(Rule::backends);
        backends.map(|backend| backend.target.key(&namespace)).collect()
    }
}

macro_rules! routes {
    ($($name:ident $kind:ident,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum RouteKind {
            $($kind,)*
        }

        impl RouteKind {
            /// The kind as the API writes it.
            pub fn name(self) -> &'static str {
                match self {
                    $(RouteKind::$kind => $name::KIND,)*
                }
            }
        }

        $(impl Route for $name {
            fn kind(&self) -> RouteKind {
                RouteKind::$kind
            }
            fn key(&self) -> ObjectKey {
                ObjectKey::from_object(self)
            }
            fn meta(&self) -> &ObjectMeta {
                &self.metadata
            }
            fn spec(&self) -> &RouteSpec {
                &self.spec
            }
            fn status(&self) -> &RawStatus {
                &self.status
            }
        })*
    };
}

routes! {
    HttpRoute Http,
    GrpcRoute Grpc,
    TlsRoute Tls,
    TcpRoute Tcp,
    UdpRoute Udp,
}
