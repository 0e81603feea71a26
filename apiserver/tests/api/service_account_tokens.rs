//! Tests of service account tokens with a custom issuer, audience and signing key.

use std::{sync::Arc, time::Duration};

use jsonwebtoken::{DecodingKey, Validation, jwk::JwkSet};
use kontiki_api::user::UserInfo;
use kontiki_apiserver::{ApiServer, Options, options::service_account::Flags};
use kontiki_json::{Value, json};

use crate::{
    faulty_store::FaultyStore,
    support::{Caller, Cluster},
};

const ISSUER: &str = "https://issuer.test/shop";
const CORE: &str = "/api/v1/namespaces/default";

/// Returns an administrator's client for a server that has the custom token settings and sees the
/// given cluster version.
async fn configured(cluster: &Cluster, version: u32) -> Caller {
    let key = "/access/src/authn/service_account/testdata/rsa-pkcs1.key";
    let flags = Flags {
        issuers: vec![ISSUER.to_owned(), "former".to_owned()],
        audiences: vec!["api".to_owned()],
        jwks_uri: Some(format!("{ISSUER}/keys")),
        max_expiration: Duration::from_secs(7200),
        has_strict_expiration: true,
        signing_key_file: Some([env!("CARGO_MANIFEST_DIR"), key].concat().into()),
        key_files: Vec::new(),
    };
    let name = format!("version-{version}");
    let service_accounts = flags.load().unwrap();
    let options = Options { name, service_accounts, ..cluster.options.clone() };
    let mut store = FaultyStore::new(&cluster.store);
    store.cluster_version = version;
    let server = ApiServer::on_backend(options, Arc::new(store), &cluster.tasks).unwrap();
    server.ready().wait_for(|ready| *ready).await.unwrap();
    Caller(server.in_process(UserInfo::new("admin", &["system:masters"])))
}

/// Requests a token and verifies it against the published JWKS. Returns the token and its claims.
async fn issue(server: &Caller, spec: Value) -> (String, Value) {
    let path = format!("{CORE}/serviceaccounts/web/token");
    let response = server.create(&path, &json!({"spec": spec})).await.ok();
    let token = response["status"]["token"].as_str().unwrap();
    let header = jsonwebtoken::decode_header(token).unwrap();
    let keys: JwkSet = kontiki_json::from_value(server.get("/openid/v1/jwks").await.ok()).unwrap();
    let key = DecodingKey::from_jwk(keys.find(&header.kid.unwrap()).unwrap()).unwrap();
    let mut validation = Validation::new(header.alg);
    validation.validate_aud = false;
    (token.to_owned(), jsonwebtoken::decode(token, &key, &validation).unwrap().claims)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn configured_issuer_signs_once_all_servers_can_and_earlier_tokens_stay_valid() {
    let cluster = Cluster::start().await;
    let plain = cluster.admin();
    let built_in = cluster.options.service_account_issuer.clone();
    let mut object = json!({"metadata": {"name": "web"}});
    plain.create(&format!("{CORE}/serviceaccounts"), &object).await.ok();
    object["spec"] =
        json!({"serviceAccountName": "web", "containers": [{"name": "a", "image": "a"}]});
    plain.create(&format!("{CORE}/pods"), &object).await.ok();
    let mixed = configured(&cluster, 4).await;
    let upgraded = configured(&cluster, 5).await;

    let document = upgraded.get("/.well-known/openid-configuration").await.ok();
    assert_eq!(document["issuer"], ISSUER);
    assert_eq!(document["jwks_uri"], format!("{ISSUER}/keys"));
    assert_eq!(document["id_token_signing_alg_values_supported"], json!(["ES256", "RS256"]));

    let (earlier, _) = issue(&mixed, json!({})).await;
    let (cloud, _) = issue(&upgraded, json!({"audiences": ["cloud"]})).await;
    let (new, claims) = issue(&upgraded, json!({})).await;
    assert_eq!(claims["iss"], ISSUER);
    assert_eq!(jsonwebtoken::decode_header(&new).unwrap().alg, jsonwebtoken::Algorithm::RS256);
    for (server, token, asked, expected) in [
        (&plain, &earlier, json!([]), json!([built_in])),
        (&plain, &new, json!([]), Value::Null),
        (&upgraded, &earlier, json!([]), json!([built_in])),
        (&upgraded, &new, json!([]), json!(["api"])),
        (&upgraded, &new, json!([built_in]), json!([built_in])),
        (&upgraded, &new, json!(["cloud"]), Value::Null),
        (&upgraded, &cloud, json!(["cloud"]), json!(["cloud"])),
        (&upgraded, &cloud, json!(["api", "cloud"]), json!(["cloud"])),
        (&upgraded, &cloud, json!([built_in]), Value::Null),
        (&upgraded, &cloud, json!([]), Value::Null),
    ] {
        let review = json!({"spec": {"token": token, "audiences": asked}});
        let review =
            server.create("/apis/authentication.k8s.io/v1/tokenreviews", &review).await.ok();
        assert_eq!(review["status"]["audiences"], expected, "{review}");
    }

    let pod = json!({"apiVersion": "v1", "kind": "Pod", "name": "web"});
    for (server, asked, expected) in
        [(&plain, 3607, 365 * 86_400), (&upgraded, 3607, 3607), (&upgraded, 86_400, 7200)]
    {
        let spec = json!({"expirationSeconds": asked, "boundObjectRef": pod});
        let (_, claims) = issue(server, spec).await;
        assert_eq!(claims["exp"].as_i64().unwrap() - claims["iat"].as_i64().unwrap(), expected);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_request_with_a_uid_gets_a_token_only_of_that_account() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let accounts = format!("{CORE}/serviceaccounts");
    let account = admin.create(&accounts, &json!({"metadata": {"name": "web"}})).await.ok();
    let uid = account["metadata"]["uid"].as_str().unwrap();
    let path = format!("{accounts}/web/token");
    let request = |uid: &str| json!({"metadata": {"uid": uid}, "spec": {}});
    for asked in ["", uid] {
        assert_eq!(admin.create(&path, &request(asked)).await.ok()["metadata"]["uid"], uid);
    }
    let refusal = admin.create(&path, &request("wrong-uid")).await.refusal();
    assert!(refusal.starts_with("409 Conflict") && refusal.contains(uid), "{refusal}");
    cluster.stop().await;
}
