//! ID tokens of a test OpenID Connect issuer.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use http::StatusCode;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use kontiki_access::authn::{config::Config, oidc::Flags};
use kontiki_json::{Value, json};
use kontiki_mock_webhook::{Call, Mock};
use kontiki_testkit::eventually;
use parking_lot::Mutex;

use crate::{sockets::ask, support::Cluster};

/// An issuer with one key at a time.
struct Issuer {
    server: Mock,
    keys: Arc<Mutex<Value>>,
}

struct Key {
    id: &'static str,
    signing: EncodingKey,
    public: Value,
}

fn key(id: &'static str) -> Key {
    let pair = kontiki_base::pki::generate_key().unwrap();
    let point = pair.public_key_raw();
    let number = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
    let public = json!({
        "kty": "EC", "crv": "P-256", "alg": "ES256", "use": "sig", "kid": id,
        "x": number(&point[1..33]), "y": number(&point[33..65]),
    });
    let signing = EncodingKey::from_ec_pem(pair.serialize_pem().as_bytes()).unwrap();
    Key { id, signing, public }
}

impl Issuer {
    async fn start() -> Issuer {
        let keys = Arc::new(Mutex::new(json!({"keys": []})));
        let served = keys.clone();
        let server = Mock::start(move |call: Call| {
            let own = format!("https://{}", call.headers["host"].to_str().unwrap());
            let document = match call.path.as_str() {
                "/.well-known/openid-configuration" => {
                    json!({"issuer": own, "jwks_uri": format!("{own}/keys")})
                }
                _ => served.lock().clone(),
            };
            async { (200, document) }
        });
        Issuer { server: server.await, keys }
    }

    fn token(&self, key: &Key, change: impl FnOnce(&mut Value)) -> String {
        let now = jiff::Timestamp::now().as_second();
        let mut claims = json!({
            "iss": self.server.url, "aud": "kontiki", "sub": "jane", "exp": now + 600,
            "groups": ["dev"],
        });
        change(&mut claims);
        let header = Header { kid: Some(key.id.to_owned()), ..Header::new(Algorithm::ES256) };
        jsonwebtoken::encode(&header, &claims, &key.signing).unwrap()
    }
}

async fn who(cluster: &Cluster, address: SocketAddr, token: &str) -> (StatusCode, String) {
    let (code, status) = ask(cluster, address, None, "/api/v1/nodes", Some(token)).await;
    (code, status["message"].as_str().unwrap_or_default().to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oidc_tokens_authenticate_and_keys_rotate() {
    let issuer = Issuer::start().await;
    let (first, second) = (key("first"), key("second"));
    *issuer.keys.lock() = json!({"keys": [first.public]});
    let flags = Flags {
        issuer_url: Some(issuer.server.url.clone()),
        client_id: Some("kontiki".to_owned()),
        username_prefix: Some("oidc:".to_owned()),
        groups_claim: Some("groups".to_owned()),
        signing_algs: vec!["ES256".to_owned()],
        ..Flags::default()
    };
    let mut settings = flags.check().unwrap().unwrap();
    settings.source.roots = Some(issuer.server.authority.certificate_pem.clone());
    let cluster = Cluster::start_with(|options| options.oidc = Some(settings)).await;
    let address = cluster.listen().await;
    let token = issuer.token(&first, |_| {});
    let (code, message) = who(&cluster, address, &token).await;
    assert_eq!(code, 403);
    assert!(message.contains("User \"oidc:jane\" cannot list resource \"nodes\""), "{message}");
    let own = "/apis/authentication.k8s.io/v1/tokenreviews";
    let review = json!({"spec": {"token": token}});
    let reviewed = cluster.admin().create(own, &review).await.ok();
    assert_eq!(reviewed["status"]["user"]["groups"], json!(["dev", "system:authenticated"]));
    let without_groups = issuer.token(&first, |claims| claims["groups"] = Value::Null);
    assert_eq!(who(&cluster, address, &without_groups).await.0, 403);
    for (change, what) in [
        (json!({"aud": "other"}), "audience"),
        (json!({"aud": null}), "no audience"),
        (json!({"exp": 5}), "expiry"),
        (json!({"iss": "https://other"}), "issuer"),
    ] {
        let token = issuer.token(&first, |claims| {
            for (name, value) in change.as_object().unwrap() {
                claims[name] = value.clone();
            }
        });
        assert_eq!(who(&cluster, address, &token).await.0, 401, "{what}");
    }
    // Another key under the same name.
    let forged = Key { id: "first", ..key("first") };
    assert_eq!(who(&cluster, address, &issuer.token(&forged, |_| {})).await.0, 401);
    // The issuer rotates its key: a request with the new one waits until it is fetched.
    *issuer.keys.lock() = json!({"keys": [second.public]});
    assert_eq!(who(&cluster, address, &issuer.token(&second, |_| {})).await.0, 403);
    assert_eq!(who(&cluster, address, &token).await.0, 401);
    cluster.stop().await;
}

/// Returns a config file for these issuers, each with its user name prefix.
fn configuration(issuers: &[(&Issuer, &str)]) -> String {
    let jwt = issuers.iter().map(|(Issuer { server, .. }, prefix)| {
        json!({
            "issuer": {
                "url": server.url, "audiences": ["kontiki"],
                "certificateAuthority": server.authority.certificate_pem,
            },
            "claimMappings": {"username": {"expression": format!("'{prefix}' + claims.sub")}},
        })
    });
    let file = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration",
        "jwt": jwt.collect::<Vec<_>>(),
        "anonymous": {"enabled": true, "conditions": [{"path": "/livez"}, {"path": "/api"}]},
    });
    file.to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_has_issuers_and_anonymous_paths_and_is_reloaded() {
    let staff = Issuer::start().await;
    let robots = Issuer::start().await;
    let staff_key = key("same");
    let robot_key = key("same");
    *staff.keys.lock() = json!({"keys": [staff_key.public]});
    *robots.keys.lock() = json!({"keys": [robot_key.public]});
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = configuration(&[(&staff, "staff:"), (&robots, "robot:")]);
    std::fs::write(&file, &text).unwrap();
    let config = Config::parse(file.path().to_owned(), text).unwrap();
    let cluster = Cluster::start_with(|options| options.authentication_config = Some(config)).await;
    let address = cluster.listen().await;
    for (path, code) in
        [("/livez?verbose", 200), ("/livez/ping", 401), ("/version", 401), ("/api", 403)]
    {
        assert_eq!(ask(&cluster, address, None, path, None).await.0, code, "{path}");
    }
    let is = async |token: &str, name: &str| who(&cluster, address, token).await.1.contains(name);
    let person = staff.token(&staff_key, |_| {});
    let robot = robots.token(&robot_key, |_| {});
    assert!(is(&person, "staff:jane").await && is(&robot, "robot:jane").await);
    assert_eq!(who(&cluster, address, &staff.token(&robot_key, |_| {})).await.0, 401);

    let limit = Duration::from_secs(30);
    std::fs::write(&file, configuration(&[(&staff, "unbalanced'")])).unwrap();
    let has_failed = async || {
        let metrics = prometheus::TextEncoder.encode_to_string(&prometheus::gather()).unwrap();
        metrics.contains("authentication_config_controller_automatic_reloads_total{status=\"fail")
    };
    eventually("the file is refused", limit, has_failed).await.unwrap();
    assert!(is(&person, "staff:jane").await && is(&robot, "robot:jane").await);

    std::fs::write(&file, configuration(&[(&staff, "new:")])).unwrap();
    eventually("the file applies", limit, async || is(&person, "new:jane").await).await.unwrap();
    assert_eq!(who(&cluster, address, &robot).await.0, 401);
    cluster.stop().await;
}
