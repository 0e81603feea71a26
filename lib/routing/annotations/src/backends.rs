//! Resolves the Service port that a rule names, and the protocol of that backend.

use std::sync::Arc;

use k8s_openapi::{
    api::{
        core::v1::{Service, ServicePort},
        networking::v1::{Ingress, IngressBackend, IngressClass, ServiceBackendPort},
    },
    apimachinery::pkg::util::intstr::IntOrString,
};
use kontiki_api::ingress;
use kontiki_routing::{
    BackendKey, Host, ObjectKey, Protocol,
    backend_tls::{Authorities, BackendTls, SubjectName, TlsVersion, Verification},
};

use crate::{foreign, reader::Reader, values};

/// The lookups that a translation uses. Its result depends only on the objects that it looked up.
pub struct Sources<'a> {
    /// Returns the served Ingresses whose [`hosts`](crate::hosts) include the given host.
    pub ingresses: &'a dyn Fn(&Host) -> Vec<Arc<Ingress>>,
    pub service: &'a dyn Fn(&ObjectKey) -> Option<Arc<Service>>,
    pub classes: &'a [Arc<IngressClass>],
    /// Whether the certificate in a Secret is for a name.
    pub certifies: &'a dyn Fn(&ObjectKey, &str) -> bool,
    /// Whether Services of the type ExternalName may be backends.
    pub external_names: bool,
}

impl Sources<'_> {
    /// Resolves a Service port to a backend. Without `wanted`, the first port is used. Returns
    /// `None` if the Service or port is missing, if the Service [is restricted](Self::is_restricted),
    /// or if it is an ExternalName and those are not allowed.
    pub(crate) fn backend(
        &self,
        key: ObjectKey,
        wanted: Option<&ServiceBackendPort>,
    ) -> Option<BackendKey> {
        let service = (self.service)(&key).filter(|found| foreign::on_service(found).is_empty())?;
        let spec = service.spec.as_ref()?;
        let port = match wanted {
            Some(wanted) => ingress::service_port(&service, wanted),
            None => spec.ports.iter().flatten().next(),
        };
        let protocol =
            Protocol::from_app_protocol(port.and_then(|port| port.app_protocol.as_deref()));
        let name = port.and_then(|port| port.name.as_deref()).unwrap_or_default();
        let backend = BackendKey::new(key, name, protocol);
        if spec.type_.as_deref() != Some("ExternalName") {
            return port.map(|_| backend);
        }
        // An ExternalName Service need not list its ports.
        let number = port.map(target_port).or_else(|| wanted?.number)?.try_into().ok()?;
        let host = spec.external_name.clone().filter(|_| self.external_names)?;
        Some(BackendKey { external: Some(Box::new((host, number))), ..backend })
    }

    /// Whether a Service has a restriction for another controller.
    pub(crate) fn is_restricted(&self, key: &ObjectKey) -> bool {
        (self.service)(key).is_some_and(|service| !foreign::on_service(&service).is_empty())
    }
}

fn target_port(port: &ServicePort) -> i32 {
    match port.target_port {
        Some(IntOrString::Int(number)) if number > 0 => number,
        _ => port.port,
    }
}

/// The settings for connections to the pods of an Ingress.
pub(crate) struct Transport<'a> {
    namespace: &'a str,
    /// The upstream protocol. With `None`, the Service's `appProtocol` decides.
    pub(crate) protocol: Option<Protocol>,
    secret: Option<ObjectKey>,
    verifies: bool,
    depth: usize,
    name: Option<&'a str>,
    sends_name: bool,
    only_version: Option<TlsVersion>,
}

impl<'a> Transport<'a> {
    pub(crate) fn read(reader: &mut Reader<'a>) -> Transport<'a> {
        let protocols = [
            ("HTTP", Protocol::Http1),
            ("HTTPS", Protocol::Https),
            ("GRPC", Protocol::H2c),
            ("GRPCS", Protocol::H2),
        ];
        // Many manifests say `false` here, which ingress-nginx takes for `off`.
        let verifies = reader.parse("proxy-ssl-verify", "on or off", |text| match text {
            "on" | "off" => Some(text == "on"),
            _ => values::boolean(text),
        }) == Some(true);
        if verifies && reader.text("proxy-ssl-secret").is_none() {
            reader.report("proxy-ssl-verify", "pods are not verified without proxy-ssl-secret");
        }
        Transport {
            namespace: reader.namespace(),
            protocol: reader.choice("backend-protocol", &protocols),
            secret: reader.reference("proxy-ssl-secret"),
            verifies,
            depth: reader.number::<u8>("proxy-ssl-verify-depth").unwrap_or(1).max(1).into(),
            name: reader.parse("proxy-ssl-name", "a DNS name", values::dns_name),
            sends_name: reader.choice("proxy-ssl-server-name", values::ON_OFF) == Some(true),
            only_version: reader
                .parse("proxy-ssl-protocols", "a list with TLSv1.2 or TLSv1.3", only_version)
                .flatten(),
        }
    }

    pub(crate) fn backend(
        &self,
        named: &IngressBackend,
        sources: &Sources<'_>,
    ) -> Option<BackendKey> {
        let named = named.service.as_ref()?;
        let service = ObjectKey::new(self.namespace, &named.name);
        let mut backend = sources.backend(service, Some(named.port.as_ref()?))?;
        backend.protocol = self.protocol.unwrap_or(backend.protocol);
        if matches!(backend.protocol, Protocol::Https | Protocol::H2) {
            let tls = self.tls(&backend);
            backend.tls = (tls != BackendTls::default()).then(|| Arc::new(tls));
        }
        Some(backend)
    }

    fn tls(&self, backend: &BackendKey) -> BackendTls {
        let name = match (self.name, &backend.external) {
            (Some(name), _) => name.to_owned(),
            (None, Some(external)) => external.0.clone(),
            (None, None) => format!("{}.{}.svc", backend.service.name, self.namespace),
        };
        BackendTls {
            server_name: self.sends_name.then(|| name.clone()),
            verification: self.secret.clone().filter(|_| self.verifies).map(|secret| {
                Verification {
                    authorities: Authorities::Secret(secret),
                    names: vec![SubjectName::Dns(name)],
                    depth: Some(self.depth),
                }
            }),
            client_certificate: self.secret.clone(),
            only_version: self.only_version,
        }
    }
}

fn only_version(text: &str) -> Option<Option<TlsVersion>> {
    match ["TLSv1.2", "TLSv1.3"].map(|name| text.split_whitespace().any(|word| word == name)) {
        [true, true] => Some(None),
        [true, false] => Some(Some(TlsVersion::Tls12)),
        [false, true] => Some(Some(TlsVersion::Tls13)),
        [false, false] => None,
    }
}
