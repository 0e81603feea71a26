use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, crypto};

use super::*;

fn claims(now: i64) -> Claims {
    Claims {
        aud: vec!["issuer".to_owned()],
        exp: now + 3600,
        iat: now,
        iss: "issuer".to_owned(),
        jti: "id".to_owned(),
        bound: Bound {
            namespace: "default".to_owned(),
            node: None,
            pod: Some(Reference { name: "web".to_owned(), uid: "u1".to_owned() }),
            secret: None,
            serviceaccount: Reference { name: "default".to_owned(), uid: "u2".to_owned() },
            warnafter: None,
        },
        nbf: now,
        sub: "system:serviceaccount:default:default".to_owned(),
    }
}

fn keys() -> TokenKeys {
    let pem = kontiki_base::pki::generate_key().unwrap().serialize_pem();
    TokenKeys::new(&pem, "issuer").unwrap()
}

#[test]
fn tokens_are_checked_for_expiry_audience_and_key() {
    let keys = keys();
    let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
    let later: Timestamp = "2026-01-01T02:00:00Z".parse().unwrap();
    let token = keys.built_in_signer().sign(&claims(now.as_second())).unwrap();
    assert!(token.starts_with("ey"));
    let header = jsonwebtoken::decode_header(&token).unwrap();
    assert_eq!(header.kid, Some(keys.published()[0].id.clone()));
    let seen = keys.verify(&token, None, now).unwrap();
    assert_eq!(seen.bound.pod.as_ref().unwrap().name, "web");
    assert!(keys.verify(&token, None, later).is_none());
    let at = |seconds: i64| Timestamp::from_second(now.as_second() + seconds).unwrap();
    for (seconds, is_valid) in
        [(-61, false), (-60, true), (3600, true), (3660, true), (3661, false)]
    {
        let seen = keys.verify(&token, None, at(seconds));
        assert_eq!(seen.is_some(), is_valid, "{seconds} s after issue with an expiry of 1 h");
    }
    assert!(keys.verify(&token, Some(&["vault".to_owned()]), now).is_none());
    assert!(self::keys().verify(&token, None, now).is_none());
}

#[test]
fn tokens_of_a_deleted_object_expire_a_minute_after_its_deletion_timestamp() {
    let object = |more: &str| format!(r#"{{"metadata":{{"name":"a","uid":"u1"{more}}}}}"#);
    let deleted = object(r#","deletionTimestamp":"2026-01-01T00:00:00Z""#);
    let at = |time: &str| time.parse::<Timestamp>().unwrap();
    for (object, uid, now, is_valid) in [
        (&object(""), "u1", "2026-01-01T00:00:00Z", true),
        (&object(""), "u2", "2026-01-01T00:00:00Z", false),
        (&deleted, "u1", "2025-12-31T23:59:59Z", true),
        (&deleted, "u1", "2026-01-01T00:01:00Z", true),
        (&deleted, "u1", "2026-01-01T00:01:01Z", false),
    ] {
        assert_eq!(is_live(object.as_bytes(), uid, at(now)), is_valid, "{object} {uid} {now}");
    }
}

/// The key IDs of the test files. OpenSSL generated the keys and computed the hashes.
const RSA: &str = "cDIWPNe5ZZw3G1OypE9ZB8vnQF4XGS8s9DQXGPwyxQc";
const P384: &str = "SMATOu6i-OBPfSgESOOH1yKCBcbcsKIQsKAKlOqrdH0";
const P521: &str = "-Lnbv5i_-g6vTr97onz1oz8sJ97sdSPRHSzLS8_NAH8";

fn file(name: &str) -> std::path::PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "src/authn/service_account/testdata", name].iter().collect()
}

fn new_key() -> String {
    kontiki_base::pki::generate_key().unwrap().serialize_pem()
}

fn keys_with(own: &str, flags: &Flags) -> TokenKeys {
    TokenKeys::with_settings(own, "issuer", flags.load().unwrap()).unwrap()
}

fn signing_with(name: &str) -> Flags {
    Flags { signing_key_file: Some(file(name)), ..Flags::default() }
}

fn verifying_with(name: &str) -> Flags {
    Flags { key_files: vec![file(name)], ..Flags::default() }
}

#[test]
fn keys_of_all_forms_sign_and_verify() {
    for (private, public, algorithm, id) in [
        ("rsa-pkcs1.key", "rsa.pub", "RS256", RSA),
        ("rsa-pkcs1.key", "rsa-pkcs1.pub", "RS256", RSA),
        ("rsa-pkcs8.key", "rsa.crt", "RS256", RSA),
        ("rsa-pkcs8.key", "rsa-pkcs1.key", "RS256", RSA),
        ("p384-pkcs8.key", "p384-pkcs8.key", "ES384", P384),
        ("p521-sec1.key", "p521-sec1.key", "ES512", P521),
    ] {
        let signing = keys_with(&new_key(), &signing_with(private));
        let verifying = keys_with(&new_key(), &verifying_with(public));
        let jwk = signing.published().remove(0).jwk;
        assert_eq!((jwk["alg"].as_str(), jwk["kid"].as_str()), (Some(algorithm), Some(id)));
        assert_eq!(verifying.published()[1].jwk, jwk, "{public}");
        let token = signing.configured_signer().unwrap().sign(&claims(0)).unwrap();
        assert!(verifying.read(&token).is_some() && keys().read(&token).is_none(), "{private}");
        let (message, signature) = token.rsplit_once('.').unwrap();
        assert!(verifying.read(&format!("{message}.")).is_none());
        // `jsonwebtoken` does not support ES512.
        if let Ok(algorithm) = algorithm.parse() {
            let key = DecodingKey::from_jwk(&kontiki_json::from_value(jwk).unwrap()).unwrap();
            assert!(crypto::verify(signature, message.as_bytes(), &key, algorithm).unwrap());
        }
    }
}

#[test]
fn rotation_changes_only_the_clusters_own_keys() {
    let old = new_key();
    let new = new_key();
    // Earlier releases sign tokens this way.
    let key = EncodingKey::from_ec_pem(old.as_bytes()).unwrap();
    let earlier = jsonwebtoken::encode(&Header::new(Algorithm::ES256), &claims(0), &key).unwrap();
    let flags = Flags { issuers: vec!["other".to_owned()], ..signing_with("rsa-pkcs1.key") };
    let keys = keys_with(&old, &flags);
    let sign = |issuer: &str| {
        let claims = Claims { iss: issuer.to_owned(), ..claims(0) };
        keys.configured_signer().unwrap().sign(&claims).unwrap()
    };
    let tokens = [earlier, sign("other"), sign("unknown")];
    let is_valid = |token: &String| keys.verify(token, None, Timestamp::UNIX_EPOCH).is_some();
    keys.replace(&new, &[&old]).unwrap();
    assert_eq!(tokens.each_ref().map(is_valid), [true, true, false]);
    keys.replace(&new, &[]).unwrap();
    assert_eq!(tokens.each_ref().map(is_valid), [false, true, false]);
}

#[test]
fn wrong_flags_are_refused_by_name() {
    let issuers = |list: &str| Flags {
        issuers: list.split(',').map(str::to_owned).collect(),
        ..Flags::default()
    };
    for (flags, expected) in [
        (issuers(""), "is empty"),
        (issuers("a,a"), "\"a\" is given twice"),
        (issuers("https://a:b"), "no URL"),
        (issuers("kubernetes/serviceaccount"), "tokens in Secrets"),
        (Flags { jwks_uri: Some("http://a".to_owned()), ..Flags::default() }, "with https"),
        (Flags { max_expiration: Duration::from_secs(3599), ..Flags::default() }, "1 hour"),
        (signing_with("rsa.pub"), "no unencrypted private key"),
        (signing_with("absent"), "--service-account-signing-key-file"),
        (verifying_with("rsa-1024.pub"), "2048 to 8192 bits"),
        (verifying_with("../jwt.rs"), "no key or certificate"),
    ] {
        let error = format!("{:#}", flags.load().map(drop).unwrap_err());
        assert!(error.contains(expected), "{error}");
    }
}
