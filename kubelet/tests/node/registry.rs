//! A registry with TLS on this machine, which has an image of every name below `/v2/cache/`.
//!
//! Each image has the demo program and the file `/data/name`. Those that begin with `private` need
//! the password `right`, `slow` ones stop halfway through a layer, and `deep` ones have 60 layers.

use std::{collections::BTreeSet, convert::Infallible, sync::Arc};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Request, Response};
use http_body_util::{BodyExt, StreamBody, combinators::UnsyncBoxBody};
use hyper::{body::Frame, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use kontiki_base::{
    CancellationToken,
    digest::sha256_hex,
    pki::{Authority, CertificateRequest, Usage},
    tasks::{TaskKind, Tasks},
    tls::{self, ClientCertificates, Roots},
};
use kontiki_json::{Value, json};
use kontiki_kubelet::runtime::{
    builtin::BUILTIN_IMAGES, import::architecture, registries::Registries,
};
use parking_lot::Mutex;
use tokio::net::TcpListener;

use crate::harness::TestNode;

pub(crate) const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

#[derive(Clone, Default)]
pub(crate) struct Registry {
    /// The images that were asked for.
    pub(crate) asked: Arc<Mutex<BTreeSet<String>>>,
    /// Lets slow images go on.
    pub(crate) resume: CancellationToken,
}

impl Registry {
    /// Starts a registry as the second mirror of all others. `auth` goes to `registries.yaml`.
    pub(crate) async fn mirror_for(node: &mut TestNode, auth: Value) -> Registry {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let authority = Authority::generate("registry").unwrap();
        let wanted =
            CertificateRequest::serving("mirror", vec![], vec![address.ip()], Usage::Server);
        let identity = authority.issue(&wanted).unwrap();
        let (roots, ca) = (Roots { pem: authority.certificate_pem }, node.dir().join("ca.crt"));
        std::fs::write(&ca, &roots.pem).unwrap();
        let endpoints = ["empty", "cache"].map(|path| format!("https://{address}/v2/{path}"));
        let file = json!({
            "mirrors": { "*": { "endpoint": endpoints } },
            "configs": { address.to_string(): { "tls": { "ca_file": ca }, "auth": auth } },
        });
        let registries = &mut node.options().containerd.registries;
        *registries = Registries::parse(&file.to_string()).unwrap();
        registries.mirrors_only = true;

        let acceptor =
            tls::server_config(&identity, &roots, ClientCertificates::Requested, &[]).unwrap();
        let registry = Registry::default();
        let serving = registry.clone();
        Tasks::new().spawn_infallible(TaskKind::logged("registry"), async move {
            let connections = tokio_stream::wrappers::TcpListenerStream::new(listener);
            let serve = |stream: std::io::Result<_>| async {
                let Ok(stream) = acceptor.accept(stream.unwrap()).await else { return };
                let service = service_fn(|request| std::future::ready(serving.answer(&request)));
                let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
            };
            connections.for_each_concurrent(None, serve).await;
        });
        registry
    }

    fn answer<B>(
        &self,
        request: &Request<B>,
    ) -> http::Result<Response<UnsyncBoxBody<Bytes, Infallible>>> {
        let response = Response::builder();
        let parts: Vec<&str> = request.uri().path().split('/').collect();
        let ["", "v2", "cache", name, kind, wanted] = parts[..] else {
            return response.status(404).body(Default::default());
        };
        self.asked.lock().insert(name.to_owned());
        let right = format!("Basic {}", STANDARD.encode("user:right"));
        let given = request.headers().get("authorization");
        if name.starts_with("private") && given.is_none_or(|given| *given != right) {
            let response = response.status(401).header("www-authenticate", "Basic realm=\"test\"");
            return response.body(Default::default());
        }
        let mut blobs = blobs(name).into_iter();
        let mut blob = blobs.find(|blob| kind == "manifests" || digest(blob) == wanted).unwrap();
        let response = response
            .header("content-type", MANIFEST)
            .header("content-length", blob.len())
            .header("docker-content-digest", digest(&blob));
        let (waits, resume) =
            (name.starts_with("slow") && blob.len() > 1 << 20, self.resume.clone());
        let rest = blob.split_off(blob.len() / 2);
        let rest = stream::once(async move {
            if waits {
                resume.cancelled().await;
            }
            rest
        });
        let frames = stream::iter([blob]).chain(rest).map(|part| Ok(Frame::data(part.into())));
        response.body(StreamBody::new(frames).boxed_unsync())
    }
}

pub(crate) fn digest(bytes: &[u8]) -> String {
    format!("sha256:{}", sha256_hex(bytes))
}

pub(crate) fn layer(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, contents) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(contents.len() as u64);
        header.set_mode(0o755);
        archive.append_data(&mut header, path, *contents).unwrap();
    }
    archive.into_inner().unwrap()
}

/// The manifest of an image, its configuration and its layers.
pub(crate) fn blobs(name: &str) -> Vec<Vec<u8>> {
    let mut program = BUILTIN_IMAGES[1].program.to_vec();
    if name.starts_with("slow") {
        program.resize(8_000_000, 0);
    }
    let mut layers = vec![layer(&[("bin/demo-web", &program), ("data/name", name.as_bytes())])];
    if name.starts_with("deep") {
        layers.extend((2..=60).map(|n| layer(&[("data/name", format!("layer {n}").as_bytes())])));
    }
    let ids: Vec<String> = layers.iter().map(|layer| digest(layer)).collect();
    let rootfs = json!({ "type": "layers", "diff_ids": ids });
    let config = json!({ "architecture": architecture(), "os": "linux", "rootfs": rootfs });
    let config = config.to_string().into_bytes();
    let describe = |kind: &str, blob: &[u8]| {
        let kind = format!("application/vnd.oci.image.{kind}");
        json!({ "mediaType": kind, "digest": digest(blob), "size": blob.len() })
    };
    let manifest = json!({
        "schemaVersion": 2, "mediaType": MANIFEST, "config": describe("config.v1+json", &config),
        "layers": layers.iter().map(|layer| describe("layer.v1.tar", layer)).collect::<Value>(),
    });
    [manifest.to_string().into_bytes(), config].into_iter().chain(layers).collect()
}
