//! Client certificates.

use std::sync::Arc;

use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use kontiki_testkit::Wait;
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertificateRevocationListParams,
    DistinguishedName, DnType, IsCa, Issuer, KeyIdMethod, KeyPair, RevokedCertParams,
    date_time_ymd,
};
use rustls::{
    pki_types::PrivatePkcs8KeyDer,
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::*;
use crate::tests::world::{Resource, WAIT_MAX, read, run};

const SECRET: (&str, &str) = ("auth-tls-secret", "shop/ca");
type Sender = SendRequest<http_body_util::Full<bytes::Bytes>>;

struct Party {
    certificate: Certificate,
    issuer: Issuer<'static, KeyPair>,
}

/// Creates a certificate and key, with the name as serial number. A name that ends in `ca` gives a
/// CA, and a name that starts with `expired` gives an expired certificate.
fn party(name: &str, parent: Option<&Party>) -> Party {
    let mut parameters = CertificateParams::default();
    let key = kontiki_base::pki::generate_key().unwrap();
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::OrganizationName, "Shop, Inc");
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.serial_number = Some(name.as_bytes().to_vec().into());
    if name.ends_with("ca") {
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    }
    if name.starts_with("expired") {
        parameters.not_after = date_time_ymd(2000, 1, 1);
    }
    let certificate = match parent {
        Some(parent) => parameters.signed_by(&key, &parent.issuer),
        None => parameters.self_signed(&key),
    };
    Party { certificate: certificate.unwrap(), issuer: Issuer::new(parameters, key) }
}

async fn protected(annotations: Pairs<'_>) -> (World, Party) {
    let world = shop(annotations).await;
    let authority = party("ca", None);
    world.apply(secret("ca", &[("ca.crt", &authority.certificate.pem())])).await;
    (world, authority)
}

async fn connect(world: &World, host: &'static str, chain: &[&Party]) -> Sender {
    let mut config = kontiki_base::tls::insecure::client_config().unwrap();
    if let Some(own) = chain.first() {
        let key = PrivatePkcs8KeyDer::from(own.issuer.key().serialize_der());
        let chain = chain.iter().map(|party| party.certificate.der().clone()).collect();
        let both = CertifiedKey::from_der(chain, key.into(), config.crypto_provider()).unwrap();
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(both));
    }
    let stream = TcpStream::connect(world.https).await.unwrap();
    stream.set_nodelay(true).unwrap();
    let stream = TlsConnector::from(Arc::new(config)).connect(host.try_into().unwrap(), stream);
    let (sender, connection) = handshake(TokioIo::new(stream.await.unwrap())).await.unwrap();
    run(async move { drop(connection.await) });
    sender
}

async fn exchange(sender: &mut Sender, path: &str) -> Reply {
    let mut request = get(path);
    request.headers_mut().insert("ssl-client-cert", "its own claim".parse().unwrap());
    sender.ready().await.unwrap();
    let reply = read(sender.send_request(request).await.unwrap()).await.unwrap();
    assert!(!reply.2.contains("its own claim"), "{}", reply.2);
    reply
}

async fn visit(world: &World, chain: &[&Party]) -> Reply {
    exchange(&mut connect(world, "shop.example", chain).await, "/").await
}

pub(crate) async fn each_mode_admits_its_clients() {
    let (world, authority) = protected(&[]).await;
    let [valid, expired] = ["alice", "expired"].map(|name| party(name, Some(&authority)));
    let foreign = party("alice", Some(&party("ca", None)));
    for (mode, expected) in [
        ("on", ["SUCCESS", "400", "400", "400"]),
        ("optional", ["SUCCESS", "NONE", "400", "400"]),
        ("optional_no_ca", ["SUCCESS", "NONE", "FAILED:", "400"]),
        ("off", ["NONE"; 4]),
    ] {
        annotate(&world, &[SECRET, ("auth-tls-verify-client", mode)]).await;
        for (chain, expected) in [&[&valid][..], &[], &[&foreign], &[&expired]].iter().zip(expected)
        {
            let (code, _, body) = visit(&world, chain).await;
            let told =
                body.split_once("ssl-client-verify: ").map_or(code.as_str(), |parts| parts.1);
            assert!(told.starts_with(expected), "{mode}, {expected}: {body}");
            assert!(!body.contains("ssl-client-cert"), "{body}");
        }
    }
}

#[tokio::test]
async fn an_authority_that_has_expired_vouches_for_no_client() {
    let (world, current) = protected(&[SECRET]).await;
    let expired = party("expired ca", None);
    let both = current.certificate.pem() + expired.certificate.pem().as_str();
    world.apply(secret("ca", &[("ca.crt", &both)])).await;
    assert_eq!(visit(&world, &[&party("alice", Some(&current))]).await.0, 200);
    assert_eq!(visit(&world, &[&party("alice", Some(&expired))]).await.0, 400);
    let wait = Wait::new("an Event names the authority", WAIT_MAX);
    let explains = |event: &Value| event.to_string().contains("CN=expired ca) has expired");
    while !world.api.list(Resource("events")).iter().any(explains) {
        wait.again("not yet").await.unwrap();
    }
}

pub(crate) async fn subjects_are_matched_and_passed_on() {
    let (world, authority) = protected(&[
        SECRET,
        ("auth-tls-match-cn", "CN=(alice|bob),"),
        ("auth-tls-pass-certificate-to-upstream", "true"),
        ("auth-tls-error-page", "https://help.example/"),
    ])
    .await;
    let [alice, carol] = ["alice", "carol"].map(|name| party(name, Some(&authority)));
    let (_, _, echoed) = visit(&world, &[&alice]).await;
    assert_lines(
        &echoed,
        &[
            r"ssl-client-subject-dn: CN=alice,O=Shop\, Inc",
            r"ssl-client-issuer-dn: CN=ca,O=Shop\, Inc",
        ],
    );
    let pem = echoed.lines().find_map(|line| line.strip_prefix("ssl-client-cert: ")).unwrap();
    assert_eq!(
        percent_encoding::percent_decode_str(pem).decode_utf8_lossy(),
        alice.certificate.pem()
    );
    assert_eq!(visit(&world, &[&carol]).await.0, 403);
    let (code, headers, _) = visit(&world, &[]).await;
    assert!(code == 302 && headers["location"] == "https://help.example/", "{headers:?}");
}

pub(crate) async fn depth_counts_intermediate_authorities() {
    let (world, root) = protected(&[SECRET]).await;
    let upper = party("upper ca", Some(&root));
    let lower = party("lower ca", Some(&upper));
    let far = [&party("bob", Some(&lower)), &lower, &upper];
    assert_eq!(visit(&world, &[&party("alice", Some(&upper)), &upper]).await.0, 200);
    assert_eq!(visit(&world, &far).await.0, 400);
    annotate(&world, &[SECRET, ("auth-tls-verify-depth", "2")]).await;
    assert_eq!(visit(&world, &far).await.0, 200);
}

#[tokio::test]
async fn the_whole_host_is_protected_on_every_connection() {
    let (world, _) = protected(&[SECRET]).await;
    world.apply(ingress("more", "shop.example", "/more", "web")).await;
    for path in ["/", "/more"] {
        assert_eq!(world.get(path).await.0, 400);
        assert_eq!(exchange(&mut connect(&world, "shop.example", &[]).await, path).await.0, 400);
        assert_eq!(exchange(&mut connect(&world, "other.example", &[]).await, path).await.0, 421);
    }
}

#[tokio::test]
async fn a_snippet_answers_only_clients_with_a_certificate() {
    let (world, authority) = protected(&[]).await;
    let alice = party("alice", Some(&authority));
    for (path, snippet) in [
        ("/", ("configuration-snippet", "return 202 text;")),
        ("/other", ("server-snippet", "return 202 text;")),
        ("/other", ("server-snippet", "location = / { return 202 text; }")),
    ] {
        world.apply(rule("shop", "Prefix", path, &[SECRET, snippet])).await;
        assert_eq!(visit(&world, &[]).await.0, 400, "{snippet:?}");
        assert_eq!(visit(&world, &[&alice]).await.0, 202, "{snippet:?}");
    }
}

#[tokio::test]
async fn open_connections_follow_the_secret() {
    let (world, authority) = protected(&[SECRET]).await;
    let revoking = |name: &str| {
        let revoked = RevokedCertParams {
            serial_number: name.as_bytes().to_vec().into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2120, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&authority.issuer).unwrap().pem().unwrap()
    };
    let mut sender = connect(&world, "shop.example", &[&party("alice", Some(&authority))]).await;
    let own = authority.certificate.pem();
    let other = party("ca", None).certificate.pem();
    for (roots, list, expected) in [
        (own.as_str(), "", 200),
        (&other, "", 400),
        (&own, &revoking("bob"), 200),
        (&own, &revoking("alice"), 400),
        (&own, "no list", 503),
        ("no certificate", "", 503),
    ] {
        world.apply(secret("ca", &[("ca.crt", roots), ("ca.crl", list)])).await;
        assert_eq!(exchange(&mut sender, "/").await.0, expected);
    }
}
