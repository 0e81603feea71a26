use std::{fs, time::Duration};

use kontiki_base::{
    pki::{Authority, CertificateRequest, Usage},
    tls::Identity,
};
use rustls::{
    ClientConfig, SupportedProtocolVersion,
    version::{TLS12, TLS13},
};
use tokio_rustls::TlsConnector;

use super::*;

struct World {
    authority: Authority,
    folder: tempfile::TempDir,
    tasks: Tasks,
}

impl World {
    fn new() -> World {
        let authority = Authority::generate("test").unwrap();
        World { authority, folder: tempfile::tempdir().unwrap(), tasks: Tasks::new() }
    }

    fn roots(&self) -> Roots {
        Roots { pem: self.authority.certificate_pem.clone() }
    }

    fn issue(&self, subject: &str, names: &str) -> Identity {
        let names = names.split_whitespace().map(str::to_owned).collect();
        let addresses = vec![[127, 0, 0, 1].into()];
        let request = CertificateRequest::serving(subject, names, addresses, Usage::Server);
        self.authority.issue(&request).unwrap()
    }

    /// Writes a certificate and its key with a byte order mark and CRLF line endings. Returns the
    /// paths as `CERT,KEY`.
    fn write(&self, subject: &str, names: &str) -> String {
        let Identity { chain_pem, key_pem } = self.issue(subject, names);
        let write = |(ending, pem): (&str, String)| {
            let path = self.folder.path().join(format!("{subject}.{ending}"));
            fs::write(&path, format!("\u{feff}{}", pem.replace('\n', "\r\n"))).unwrap();
            path.display().to_string()
        };
        [("crt", chain_pem), ("key", key_pem)].map(write).join(",")
    }

    fn server(&self, cipher_suites: CipherSuites, flags: &[String]) -> Result<tls::Acceptor> {
        let named = flags.iter().map(|flag| flag.parse()).collect::<Result<_>>()?;
        let own = self.issue("own", "kubernetes.default.svc nodes.a.test").into();
        let settings = Settings { cipher_suites, named, client_ca: None };
        settings.server_config(&own, &self.roots(), &self.tasks)
    }

    /// Returns the common name of the server's certificate and the cipher suite, if the handshake
    /// succeeds.
    async fn connect(
        &self,
        server: &tls::Acceptor,
        name: &'static str,
        version: &'static SupportedProtocolVersion,
    ) -> Option<(String, &'static str)> {
        let client = ClientConfig::builder_with_provider(tls::provider())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(self.roots().store().unwrap())
            .with_no_client_auth();
        let (near, far) = tokio::io::duplex(1 << 16);
        let (connected, _) = tokio::join!(
            TlsConnector::from(Arc::new(client)).connect(name.try_into().unwrap(), near),
            server.accept(far),
        );
        let (_, session) = connected.ok()?.into_inner();
        let (_, leaf) =
            x509_parser::parse_x509_certificate(&session.peer_certificates()?[0]).ok()?;
        let subject = leaf.subject().iter_common_name().next()?.as_str().ok()?.to_owned();
        Some((subject, session.negotiated_cipher_suite()?.suite().as_str()?))
    }
}

#[tokio::test]
async fn certificates_are_chosen_by_name_but_members_get_the_clusters() {
    let world = World::new();
    let flags = [
        world.write("wildcard", "*.a.test *.default.svc"),
        world.write("first", "one.a.test two.a.test"),
        world.write("second", "one.a.test"),
        world.write("explicit", "*.a.test b.test") + ": TWO.a.test",
    ];
    let server = world.server(CipherSuites::default(), &flags).unwrap();
    for (name, expected) in [
        ("any.a.test", "wildcard"),
        ("ONE.a.test", "first"),
        ("two.a.test", "explicit"),
        ("b.test", "explicit"),
        ("nodes.a.test", "own"),
        ("kubernetes.default.svc", "own"),
        ("127.0.0.1", "own"),
    ] {
        assert_eq!(world.connect(&server, name, &TLS13).await.unwrap().0, expected, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn renewed_certificate_is_served_once_its_key_is_there() {
    let world = World::new();
    let server = world.server(CipherSuites::default(), &[world.write("old", "b.test")]).unwrap();
    world.write("new", "b.test");
    for (ending, expected) in [("crt", "old"), ("key", "new")] {
        let path = |name: &str| world.folder.path().join(format!("{name}.{ending}"));
        fs::rename(path("new"), path("old")).unwrap();
        tokio::time::sleep(Duration::from_secs(11)).await;
        assert_eq!(world.connect(&server, "b.test", &TLS13).await.unwrap().0, expected);
    }
}

#[test]
fn certificates_that_would_not_be_served_are_refused() {
    let world = World::new();
    let files = world.write("b", "b.test");
    for (flag, expected) in [
        ("one-file".to_owned(), "must be CERT,KEY"),
        (format!("{files}:"), "no DNS name"),
        (format!("{files}:10.0.0.1"), "remove the address 10.0.0.1"),
        (format!("{files}:b.test,nodes.a.test"), "nodes.a.test is in the cluster's own"),
        (world.write("nodes.a.test", "nodes.a.test"), "remove it from --tls-san"),
        (world.write("no name", ""), "append :NAME"),
        (files.replace("b.key", "no name.key"), "not that of the certificate"),
        (files.replace("b.key", "absent"), "cannot read"),
    ] {
        let error = format!("{:#}", world.server(CipherSuites::default(), &[flag]).unwrap_err());
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn versions_and_cipher_suites_are_restricted() {
    const CHACHA: &str = "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256";
    let world = World::new();
    let best = Some("TLS13_AES_256_GCM_SHA384");
    for (minimum, name, expected) in [
        ("VersionTLS12", None, [Some("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"), best]),
        ("VersionTLS13", None, [None, best]),
        ("VersionTLS13", Some(CHACHA), [None, best]),
        ("VersionTLS12", CHACHA.strip_suffix("_SHA256"), [Some(CHACHA), best]),
        ("VersionTLS12", Some("TLS_AES_128_GCM_SHA256"), [None, Some("TLS13_AES_128_GCM_SHA256")]),
    ] {
        let suites = CipherSuites::select(minimum, name.map(str::to_owned).as_slice()).unwrap();
        let server = world.server(suites, &[]).unwrap();
        for (version, expected) in [&TLS12, &TLS13].into_iter().zip(expected) {
            let agreed = world.connect(&server, "127.0.0.1", version).await;
            assert_eq!(agreed.map(|(_, suite)| suite), expected, "{minimum} {name:?}");
        }
    }
    let names = [CHACHA, "TLS_RSA_WITH_AES_128_CBC_SHA"].map(str::to_owned);
    let error = |minimum| CipherSuites::select(minimum, &names).unwrap_err().to_string();
    assert!(error("VersionTLS12").contains("remove TLS_RSA_WITH_AES_128_CBC_SHA;"));
    assert!(error("VersionTLS11").contains("\"VersionTLS11\" is not supported"));
}
