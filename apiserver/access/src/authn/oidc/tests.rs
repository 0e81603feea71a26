use jsonwebtoken::{Algorithm, EncodingKey, Header, jwk::Jwk};
use kontiki_json::{Value, json};
use kontiki_webhook::mock::{Call, Mock};

use super::*;

const URL: &str = "https://issuer.invalid";

/// An issuer, its settings with a prefix for names, and a token for the seconds 1000 to 2000.
async fn issuer() -> (Mock, impl Fn(&str) -> Settings, String) {
    let key = EncodingKey::from_ec_der(&rcgen::KeyPair::generate().unwrap().serialize_der());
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
    let (issuers, tasks) = (Issuers::new(Vec::new()), Tasks::new());
    let name = |second| Some(issuers.user_of(&token, Timestamp::constant(second, 0))?.name);
    issuers.replace(vec![settings("")], &tasks).await.unwrap();
    assert_eq!([939, 940, 2000, 2001].map(|at| name(at).is_some()), [false, true, true, false]);

    let mut mistyped = settings("new:");
    mistyped.source.discovery_url = Some(format!("{}/other", mock.url));
    let error = issuers.replace(vec![mistyped], &tasks).await.unwrap_err();
    assert!(format!("{error:#}").contains("/other: 404"), "{error:#}");
    assert_eq!(name(1000).unwrap(), "ann");

    // Known keys serve while the issuer is down.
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
