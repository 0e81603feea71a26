use jsonwebtoken::{Algorithm, EncodingKey, Header, jwk::Jwk};
use kontiki_base::{pki::Authority, tls::Identity};
use kontiki_json::{Value, json};
use kontiki_mock_webhook::{Call, Mock};
use kontiki_webhook::{Options, Webhook};
use parking_lot::Mutex;

use super::*;
use crate::authn::describe;

const URL: &str = "https://issuer.invalid";

/// Starts a mock issuer. Also returns a function that builds its settings for a username prefix,
/// and a token that is valid from Unix time 1000 to 2000.
async fn issuer() -> (Mock, impl Fn(&str) -> Settings, String) {
    let key = EncodingKey::from_ec_der(&kontiki_base::pki::generate_key().unwrap().serialize_der());
    let public = json!(Jwk::from_encoding_key(&key, Algorithm::ES256).unwrap());
    let mock = Mock::start(move |call: Call| {
        let own = format!("https://{}/keys", call.headers["host"].to_str().unwrap());
        std::future::ready(match call.path.as_str() {
            "/document" => (200, json!({"issuer": URL, "jwks_uri": own})),
            "/keys" => (200, json!({"keys": [public]})),
            _ => (404, Value::Null),
        })
    })
    .await;
    let source = KeySource {
        issuer_url: URL.to_owned(),
        discovery_url: Some(format!("{}/document", mock.url)),
        roots: Some(mock.authority.certificate_pem.clone()),
    };
    let settings = move |prefix: &str| Settings {
        source: source.clone(),
        audiences: vec!["a".to_owned(), "b".to_owned()],
        algorithms: vec![Algorithm::ES256],
        mapping: mapping::Mapping {
            username: mapping::Attribute::Claim {
                name: "sub".to_owned(),
                prefix: prefix.to_owned(),
            },
            ..Default::default()
        },
    };
    let claims = json!({"iss": URL, "aud": ["b", "c"], "sub": "ann", "nbf": 1000, "exp": 2000});
    (mock, settings, jsonwebtoken::encode(&Header::new(Algorithm::ES256), &claims, &key).unwrap())
}

#[tokio::test]
async fn cached_tokens_expire_and_follow_changes_of_their_issuer() {
    let (mock, settings, token) = issuer().await;
    let issuers = Issuers::new(Vec::new());
    let tasks = Tasks::new();
    let name = |second| Some(issuers.user_of(&token, Timestamp::constant(second, 0))?.name);
    issuers.replace(vec![settings("")], &tasks).await.unwrap();
    assert_eq!([939, 940, 2000, 2001].map(|at| name(at).is_some()), [false, true, true, false]);

    let mut mistyped = settings("new:");
    mistyped.source.discovery_url = Some(format!("{}/other", mock.url));
    let error = issuers.replace(vec![mistyped], &tasks).await.unwrap_err();
    assert!(format!("{error:#}").contains("/other: 404"), "{error:#}");
    assert_eq!(name(1000).unwrap(), "ann");

    // Cached keys keep working while the issuer is down.
    drop(mock);
    issuers.replace(vec![settings("new:")], &tasks).await.unwrap();
    assert_eq!(name(1000).unwrap(), "new:ann");

    issuers.replace(Vec::new(), &tasks).await.unwrap();
    assert_eq!(name(1000), None);
    let ended = async {
        while !tasks.running().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(20), ended).await.unwrap();
}

/// Starts a mock issuer that serves `keys` with a self-signed CA certificate, like those from
/// `openssl req -x509`.
async fn self_signed_issuer(keys: Arc<Mutex<Value>>) -> Mock {
    let mut parameters = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = kontiki_base::pki::generate_key().unwrap();
    let certificate_pem = parameters.self_signed(&key).unwrap().pem();
    let identity = Identity { chain_pem: certificate_pem.clone(), key_pem: key.serialize_pem() };
    let authority = Authority { certificate_pem, key_pem: key.serialize_pem() };
    Mock::start_as(&identity, authority, move |call: Call| {
        let host = call.headers["host"].to_str().unwrap();
        std::future::ready(match call.path.as_str() {
            "/moved/document" => (301, json!("../document")),
            "/document" => {
                (200, json!({"issuer": URL, "jwks_uri": format!("https://{host}/moved")}))
            }
            "/moved" => (307, json!(format!("https://{host}/keys"))),
            "/plain" => (302, json!(format!("http://{host}/document"))),
            "/loop" => (302, json!("loop")),
            _ => (200, keys.lock().clone()),
        })
    })
    .await
}

fn settings_at(mock: &Mock, path: &str) -> Settings {
    let claim = |name: &str, prefix: &str| mapping::Attribute::Claim {
        name: name.to_owned(),
        prefix: prefix.to_owned(),
    };
    Settings {
        source: KeySource {
            issuer_url: URL.to_owned(),
            discovery_url: Some(format!("{}{path}", mock.url)),
            roots: Some(mock.authority.certificate_pem.clone()),
        },
        audiences: vec!["k".to_owned()],
        algorithms: vec![Algorithm::RS256, Algorithm::ES256],
        mapping: mapping::Mapping {
            username: claim("name", "u:"),
            groups: claim("groups", "g:"),
            uid: claim("uid", ""),
            ..Default::default()
        },
    }
}

/// Signs a token with default claims overridden by `changes`. The value "-" removes a claim.
fn sign(header: &str, changes: &str, key: &EncodingKey, algorithm: Algorithm) -> String {
    let mut claims = json!({
        "iss": URL, "aud": "k", "exp": 4_102_444_800_u64, "sub": "s", "name": "jane", "uid": "1",
    });
    for (name, value) in Value::parse(changes.as_bytes()).unwrap().as_object().unwrap() {
        claims[name] = value.clone();
    }
    claims.as_object_mut().unwrap().retain(|_, value| *value != "-");
    let parts = [header.replace("\\n", "\n"), claims.to_string()];
    let message = parts.map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    let signature = jsonwebtoken::crypto::sign(message.as_bytes(), key, algorithm).unwrap();
    format!("{message}.{signature}")
}

const NOW: Timestamp = Timestamp::constant(1_800_000_000, 0);

#[tokio::test]
async fn tokens_get_the_answers_of_kube_apiserver() {
    let pem = include_bytes!("../service_account/testdata/rsa-pkcs8.key");
    let key = EncodingKey::from_rsa_pem(pem).unwrap();
    let public = json!(Jwk::from_encoding_key(&key, Algorithm::RS256).unwrap());
    let modulus = URL_SAFE_NO_PAD.decode(public["n"].as_str().unwrap()).unwrap();
    let padded = URL_SAFE_NO_PAD.encode([&[0], modulus.as_slice()].concat());
    let keys = json!({"keys": [
        {"kty": "RSA", "kid": "main", "e": "AQAB", "n": public["n"]},
        {"kty": "RSA", "kid": "leading-zero", "alg": "x", "use": "x", "e": "AQAB", "n": padded},
    ]});
    let mock = self_signed_issuer(Arc::new(Mutex::new(keys))).await;
    let issuers = Issuers::new(Vec::new());
    issuers.replace(vec![settings_at(&mock, "/moved/document")], &Tasks::new()).await.unwrap();
    for line in include_str!("testdata/tokens.txt").lines().filter(|line| !line.starts_with('#')) {
        let columns: Vec<&str> = line.split(" | ").collect();
        let token = sign(columns[0], columns[1], &key, Algorithm::RS256);
        assert_eq!(describe(issuers.user_of(&token, NOW)), columns[columns.len() - 1], "{line}");
    }
}

#[tokio::test]
async fn a_key_that_is_replaced_under_its_id_is_fetched() {
    let [old, new] = [(); 2].map(|()| {
        EncodingKey::from_ec_der(&kontiki_base::pki::generate_key().unwrap().serialize_der())
    });
    let key_set = |key: &EncodingKey| {
        let mut public = json!(Jwk::from_encoding_key(key, Algorithm::ES256).unwrap());
        public["kid"] = "main".into();
        json!({"keys": [public]})
    };
    let token = |key: &EncodingKey, changes: &str| {
        sign(r#"{"alg":"ES256","kid":"main"}"#, changes, key, Algorithm::ES256)
    };
    let keys = Arc::new(Mutex::new(key_set(&old)));
    let mock = self_signed_issuer(keys.clone()).await;
    let issuers = Issuers::new(vec![settings_at(&mock, "/document")]);
    let tasks = Tasks::new();
    issuers.start(&tasks);
    let old_token = token(&old, "{}");
    assert!(issuers.fetch_missing_key(&old_token).await);
    assert!(issuers.user_of(&old_token, NOW).is_some());
    // A token that is rejected for its claims does not trigger a key fetch.
    assert!(!issuers.0.load()[0].lacks_key_of(&token(&old, r#"{"exp":1}"#)));

    *keys.lock() = key_set(&new);
    let new_token = token(&new, "{}");
    assert!(issuers.fetch_missing_key(&new_token).await);
    assert!(issuers.user_of(&new_token, NOW).is_some());
    assert_eq!(issuers.user_of(&old_token, NOW), None);
}

#[tokio::test]
async fn redirects_end_and_never_lead_to_plain_http() {
    let mock = self_signed_issuer(Arc::default()).await;
    for (path, expected) in [("/loop", "too many redirects"), ("/plain", "not an https URL")] {
        let issuers = Issuers::new(Vec::new());
        let error = issuers.replace(vec![settings_at(&mock, path)], &Tasks::new()).await;
        assert!(format!("{:#}", error.unwrap_err()).ends_with(expected), "{path}");
    }
}

#[tokio::test]
async fn a_webhook_may_be_its_own_ca_too() {
    let mock = self_signed_issuer(Arc::default()).await;
    let folder = tempfile::tempdir().unwrap();
    let options =
        Options { timeout: std::time::Duration::from_millis(22_500), ..Options::default() };
    let webhook = Webhook::load(&mock.kubeconfig(folder.path(), "hook"), options).unwrap();
    webhook.post("{}".into()).await.unwrap();
    assert_eq!(mock.calls()[0].query, "timeout=22.5s");
}
