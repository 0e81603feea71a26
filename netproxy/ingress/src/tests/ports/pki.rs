//! Certificates, and clients and pods that speak TLS.

use std::{convert::Infallible, io, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use http::Response;
use http_body_util::Full;
use hyper::{client::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use k8s_openapi::ByteString;
use kontiki_base::tls::{self, ClientCertificates, Identity, Roots};
use kontiki_json::{Value, json};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType};
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::tests::world::{connections, get_from, read, run};

pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pub(super) roots: Roots,
    intermediates: String,
}

impl Authority {
    pub(super) fn new(name: &str, parent: Option<&Authority>) -> Authority {
        let mut own = CertificateParams::default();
        let key = kontiki_base::pki::generate_key().unwrap();
        own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        own.distinguished_name.push(DnType::CommonName, name);
        if name == "expired" {
            own.not_after = rcgen::date_time_ymd(2000, 1, 1);
        }
        let (roots, intermediates) = match parent {
            None => (Roots { pem: own.self_signed(&key).unwrap().pem() }, String::new()),
            Some(parent) => {
                let signed = own.signed_by(&key, &parent.issuer).unwrap();
                (parent.roots.clone(), signed.pem() + parent.intermediates.as_str())
            }
        };
        Authority { issuer: Issuer::new(own, key), roots, intermediates }
    }

    /// Returns a certificate for a host, and for the URI `spiffe://HOST`.
    pub(super) fn issue(&self, host: &str) -> Identity {
        let mut own = CertificateParams::new([host.to_owned()]).unwrap();
        own.subject_alt_names.push(SanType::URI(format!("spiffe://{host}").try_into().unwrap()));
        let key = kontiki_base::pki::generate_key().unwrap();
        let leaf = own.signed_by(&key, &self.issuer).unwrap().pem();
        Identity { chain_pem: leaf + self.intermediates.as_str(), key_pem: key.serialize_pem() }
    }

    /// Returns a Secret with this authority, and with a certificate unless `host` is empty.
    pub(super) fn secret(&self, name: &str, host: &str) -> Value {
        let encoded = |text: &str| json!(ByteString(text.into()));
        let mut data = json!({"ca.crt": encoded(&self.roots.pem)});
        if !host.is_empty() {
            let identity = self.issue(host);
            data["tls.crt"] = encoded(&identity.chain_pem);
            data["tls.key"] = encoded(&identity.key_pem);
        }
        json!({"kind": "Secret", "metadata": {"name": name}, "data": data})
    }

    pub(super) fn config_map(&self, name: &str) -> Value {
        json!({"kind": "ConfigMap", "metadata": {"name": name}, "data": {"ca.crt": self.roots.pem}})
    }

    /// Returns a client that trusts this authority, with a certificate from `certified_by`.
    pub(super) fn client(&self, certified_by: Option<&Authority>) -> Client {
        let identity = certified_by.map(|authority| authority.issue("client"));
        Client(Arc::new(tls::client_config(&self.roots, identity.as_ref(), &[]).unwrap()))
    }

    /// Starts a pod that responds with the handshake's server name, its version, and whether it had
    /// a client certificate.
    pub(super) async fn pod(&self, host: &str) -> SocketAddr {
        let acceptor =
            tls::server_config(self.issue(host), &self.roots, ClientCertificates::Optional, &[])
                .unwrap();
        connections(move |stream| {
            let accepting = acceptor.accept(stream);
            async move {
                let Ok(stream) = accepting.await else { return };
                let tls = stream.get_ref().1;
                let name = tls.server_name().unwrap_or("-");
                let version = tls.protocol_version();
                let client = tls.peer_certificates().map_or("anonymous", |_| "certified");
                let text = Bytes::from(format!("{name} {:?} {client}", version.unwrap()));
                let response = Ok::<_, Infallible>(Response::new(Full::new(text)));
                let service = service_fn(move |_| std::future::ready(response.clone()));
                let server = hyper::server::conn::http1::Builder::new();
                let _ = server.serve_connection(TokioIo::new(stream), service).await;
            }
        })
        .await
    }
}

/// A TLS client that resumes sessions when it can.
pub(super) struct Client(pub(super) Arc<ClientConfig>);

impl Client {
    pub(super) async fn secure(
        &self,
        stream: TcpStream,
        name: &str,
    ) -> io::Result<TlsStream<TcpStream>> {
        stream.set_nodelay(true)?;
        let name = name.to_owned().try_into().unwrap();
        Box::pin(TlsConnector::from(self.0.clone()).connect(name, stream)).await
    }

    pub(super) async fn connect(
        &self,
        to: SocketAddr,
        name: &str,
    ) -> io::Result<TlsStream<TcpStream>> {
        self.secure(TcpStream::connect(to).await?, name).await
    }

    /// As [`Requests::get`], over a new connection.
    pub(super) async fn get(&self, to: SocketAddr, name: &str, host: &str) -> String {
        match self.connect(to, name).await {
            Ok(stream) => Requests::over(stream).await.get(host).await,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => "closed".to_owned(),
            Err(error) => error.to_string(),
        }
    }
}

pub(super) struct Requests(http1::SendRequest<Full<Bytes>>);

impl Requests {
    pub(super) async fn over(stream: TlsStream<TcpStream>) -> Requests {
        let (sender, io) = http1::handshake(TokioIo::new(Box::new(stream))).await.unwrap();
        run(async move { drop(io.await) });
        Requests(sender)
    }

    /// Sends a GET request. Returns the body on success, the status code on an HTTP error, or
    /// `refused` if there is no response.
    pub(super) async fn get(&mut self, host: &str) -> String {
        let _ = self.0.ready().await;
        let Ok(response) = self.0.send_request(get_from(host, "/")).await else {
            return "refused".to_owned();
        };
        let (status, _, body) = read(response).await.unwrap();
        if status.is_success() { body } else { status.as_str().to_owned() }
    }
}
