//! The conversion webhook of Widgets, which runs as a pod of the cluster that moves.

use std::{net::Ipv4Addr, path::Path, sync::Arc};

use anyhow::Result;
use bytes::Bytes;
use http::{HeaderValue, Request, Response, header};
use http_body_util::{BodyExt, Full};
use kontiki_base::{
    https::{Limits, Options, Peer, RequestBody, Serve, Service},
    tasks::{TaskKind, Tasks},
    tls::{self, ClientCertificates, Identity, Roots},
};
use kontiki_json::{Value, json};

use crate::server::{JSON, items, text};

const PORT: u16 = 8443;
const CONNECTIONS_MAX: usize = 256;

/// Serves conversions for ever, with `tls.crt` and `tls.key` of the folder.
pub async fn convert_widgets(keys: &Path) -> Result<()> {
    let certificate = keys.join("tls.crt");
    let identity = Identity::load(&certificate, &keys.join("tls.key"))?;
    let roots = Roots::load(&certificate)?;
    let tls = tls::server_config(&identity, &roots, ClientCertificates::Optional, &[b"http/1.1"])?;
    let listener = tokio::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)).await?;
    let limits = Limits::new(TaskKind::logged("conversion"), CONNECTIONS_MAX);
    Service::new(Options::new(limits), Arc::new(Converter)).run(listener, tls, Tasks::new()).await;
    Ok(())
}

struct Converter;

impl Serve for Converter {
    type Connection = ();
    type Body = Full<Bytes>;

    fn connected(&self, _: Peer) {}

    async fn handle(
        self: Arc<Self>,
        (): (),
        request: Request<RequestBody>,
    ) -> Response<Self::Body> {
        let body = request.into_body().collect().await.unwrap_or_default().to_bytes();
        let review = answer(&Value::parse(&body).unwrap_or_default());
        let mut response = Response::new(Full::from(review.to_vec()));
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
        response
    }
}

fn answer(review: &Value) -> Value {
    let request = &review["request"];
    let version = text(&request["desiredAPIVersion"]);
    let field = if version.ends_with("/v1") { "length" } else { "size" };
    let convert = |widget: &Value| {
        let spec = &widget["spec"];
        let number = spec.get("size").or(spec.get("length")).cloned();
        let mut converted = widget.clone();
        converted["apiVersion"] = version.into();
        converted["spec"] = Value::from_iter(number.map(|number| (field, number)));
        converted
    };
    let converted = Value::from_iter(items(&request["objects"]).iter().map(convert));
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview",
        "response": {
            "uid": text(&request["uid"]), "result": {"status": "Success"},
            "convertedObjects": converted,
        },
    })
}
