//! Service account tokens: JWTs signed with the cluster's service account key (ES256).
//!
//! A token is bound to its service account and optionally to a pod, node or Secret. It becomes
//! invalid when one of them is deleted, even before it expires.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use jiff::Timestamp;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use kontiki_api::{
    account_token,
    user::{SERVICE_ACCOUNT_PREFIX, UserInfo},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{KeyError, openid_metadata::PublicKey, token_cache::TokenCache};
use crate::ObjectReader;

/// Tolerated clock skew, as in kube-apiserver.
const CLOCK_LEEWAY: Duration = Duration::from_secs(60);

/// The claims of a token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Claims {
    /// Audiences.
    pub aud: Vec<String>,
    /// Expiry in Unix seconds.
    pub exp: i64,
    /// Time of issue.
    pub iat: i64,
    /// Issuer.
    pub iss: String,
    /// Token ID.
    pub jti: String,
    /// The objects that it is bound to.
    #[serde(rename = "kubernetes.io")]
    pub bound: Bound,
    /// Not before.
    pub nbf: i64,
    /// Subject: the user name of the service account.
    pub sub: String,
}

/// The objects that a token is bound to.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Bound {
    /// Namespace of the service account.
    pub namespace: String,
    /// The node of the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Reference>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<Reference>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Reference>,
    pub serviceaccount: Reference,
    /// The time after which use of the token is reported as stale.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warnafter: Option<i64>,
}

/// A reference to an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    pub name: String,
    pub uid: String,
}

/// The keys that sign and verify service account tokens. Clones share them.
#[derive(Clone)]
pub struct TokenKeys {
    keys: Arc<ArcSwap<KeySet>>,
    issuer: String,
}

/// The keys between two rotations, and the tokens that they have verified.
struct KeySet {
    signing: EncodingKey,
    /// That of the signing key first.
    public: Vec<(PublicKey, DecodingKey)>,
    verified: TokenCache<Claims>,
    legacy: TokenCache<account_token::Claims>,
}

impl KeySet {
    fn new(signing_pem: &str, other_pems: &[&str]) -> Result<KeySet, KeyError> {
        let failed = |error: &dyn std::fmt::Display| KeyError(error.to_string());
        let mut public = Vec::new();
        for pem in [signing_pem].iter().chain(other_pems) {
            let pair = rcgen::KeyPair::from_pem(pem).map_err(|e| failed(&e))?;
            let verifying = DecodingKey::from_ec_pem(pair.public_key_pem().as_bytes());
            public.push((PublicKey::from_key_pair(&pair)?, verifying.map_err(|e| failed(&e))?));
        }
        Ok(KeySet {
            signing: EncodingKey::from_ec_pem(signing_pem.as_bytes()).map_err(|e| failed(&e))?,
            public,
            verified: TokenCache::default(),
            legacy: TokenCache::default(),
        })
    }

    /// The claims of a token with a valid signature and this issuer.
    fn verify_signature<T: DeserializeOwned>(&self, token: &str, issuer: &str) -> Option<T> {
        let mut validation = Validation::new(Algorithm::ES256);
        validation.set_issuer(&[issuer]);
        // Audience and expiry are checked for every request; legacy tokens have none.
        validation.set_required_spec_claims(&["iss"]);
        validation.validate_aud = false;
        validation.validate_exp = false;
        let mut keys = self.public.iter();
        let data =
            keys.find_map(|(_, key)| jsonwebtoken::decode::<T>(token, key, &validation).ok());
        Some(data?.claims)
    }
}

impl TokenKeys {
    /// Reads the private key.
    pub fn new(private_pem: &str, issuer: &str) -> Result<TokenKeys, KeyError> {
        let keys = Arc::new(ArcSwap::from_pointee(KeySet::new(private_pem, &[])?));
        Ok(TokenKeys { keys, issuer: issuer.to_owned() })
    }

    /// Signs with another private key from now on. Tokens of the `other_pems` are accepted too.
    pub fn replace(&self, signing_pem: &str, other_pems: &[&str]) -> Result<(), KeyError> {
        self.keys.store(Arc::new(KeySet::new(signing_pem, other_pems)?));
        Ok(())
    }

    /// The issuer of the tokens, and their default audience.
    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    /// The public keys as JSON Web Keys, that of the signing key first.
    pub fn published(&self) -> Vec<PublicKey> {
        self.keys.load().public.iter().map(|(key, _)| key.clone()).collect()
    }

    pub fn sign(&self, claims: &Claims) -> Result<String, KeyError> {
        let keys = self.keys.load();
        let kid = Some(keys.public[0].0.id.clone());
        let header = Header { kid, ..Header::new(Algorithm::ES256) };
        jsonwebtoken::encode(&header, claims, &keys.signing)
            .map_err(|error| KeyError(error.to_string()))
    }

    /// The claims of a token, if it is issued by this cluster, not expired and meant for one of the
    /// audiences.
    pub fn verify(
        &self,
        token: &str,
        audiences: Option<&[String]>,
        now: Timestamp,
    ) -> Option<Arc<Claims>> {
        let default = std::slice::from_ref(&self.issuer);
        let audiences = audiences.unwrap_or(default);
        let claims = self.read(token)?;
        let has_audience = claims.aud.iter().any(|one| audiences.contains(one));
        (has_audience && claims.are_valid_at(now)).then_some(claims)
    }

    /// The claims of a token that is issued by this cluster, without a check of expiry and
    /// audience.
    pub fn read(&self, token: &str) -> Option<Arc<Claims>> {
        let keys = self.keys.load();
        keys.verified.get(0, token, || keys.verify_signature(token, &self.issuer))
    }

    /// The claims of a token from a Secret, if it is issued by this cluster.
    pub fn verify_legacy(&self, token: &str) -> Option<Arc<account_token::Claims>> {
        let keys = self.keys.load();
        keys.legacy.get(0, token, || keys.verify_signature(token, account_token::ISSUER))
    }
}

impl Claims {
    /// Whether a token is valid at this time, with tolerance for clock skew.
    pub(super) fn are_valid_at(&self, now: Timestamp) -> bool {
        let (earliest, latest) =
            ((now - CLOCK_LEEWAY).as_second(), (now + CLOCK_LEEWAY).as_second());
        self.nbf <= latest && self.iat <= latest && self.exp >= earliest
    }
}

/// The metadata that decides whether a token bound to an object is valid.
#[derive(Deserialize)]
struct BoundObject<'a> {
    #[serde(borrow)]
    metadata: Metadata<'a>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata<'a> {
    #[serde(borrow)]
    uid: Cow<'a, str>,
    #[serde(borrow)]
    deletion_timestamp: Option<Cow<'a, str>>,
}

/// Whether an object has this uid and is not deleted. Tokens become invalid shortly after
/// `deletionTimestamp`, even if finalizers keep the object for longer.
fn is_live(object: &[u8], uid: &str, now: Timestamp) -> bool {
    let Ok(BoundObject { metadata }) = serde_json::from_slice::<BoundObject<'_>>(object) else {
        return false;
    };
    let deletion = metadata.deletion_timestamp.and_then(|time| time.parse::<Timestamp>().ok());
    metadata.uid == uid && deletion.is_none_or(|deletion| deletion >= now - CLOCK_LEEWAY)
}

/// The user of a verified token, if the objects that it is bound to exist.
pub fn user_of(claims: &Claims, now: Timestamp, objects: &dyn ObjectReader) -> Option<UserInfo> {
    let Bound { namespace, pod, secret, serviceaccount, node, .. } = &claims.bound;
    let exists = |resource: &str, namespace: &str, reference: &Reference| {
        let object = objects.get(resource, namespace, &reference.name)?;
        is_live(&object, &reference.uid, now).then_some(())
    };
    exists("serviceaccounts", namespace, serviceaccount)?;
    match (pod, node) {
        (Some(pod), _) => exists("pods", namespace, pod)?,
        (None, Some(node)) => exists("nodes", "", node)?,
        (None, None) => {}
    }
    if let Some(secret) = secret {
        exists("secrets", namespace, secret)?;
    }
    let mut extra = BTreeMap::new();
    let mut add_extra = |key: &str, value: &str| {
        extra.insert(format!("authentication.kubernetes.io/{key}"), vec![value.to_owned()]);
    };
    add_extra("credential-id", &format!("JTI={}", claims.jti));
    for (kind, reference) in [("pod", pod), ("node", node)] {
        if let Some(reference) = reference {
            add_extra(&format!("{kind}-name"), &reference.name);
            add_extra(&format!("{kind}-uid"), &reference.uid);
        }
    }
    Some(UserInfo {
        extra,
        ..service_account_user(namespace, &serviceaccount.name, &serviceaccount.uid)
    })
}

pub(super) fn service_account_user(namespace: &str, name: &str, uid: &str) -> UserInfo {
    UserInfo {
        name: format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}"),
        uid: uid.to_owned(),
        groups: vec![
            "system:serviceaccounts".to_owned(),
            format!("system:serviceaccounts:{namespace}"),
        ],
        ..UserInfo::default()
    }
}

#[cfg(test)]
mod tests {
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
        let pem = rcgen::KeyPair::generate().unwrap().serialize_pem();
        TokenKeys::new(&pem, "issuer").unwrap()
    }

    #[test]
    fn tokens_are_checked_for_expiry_audience_and_key() {
        let keys = keys();
        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let later: Timestamp = "2026-01-01T02:00:00Z".parse().unwrap();
        let token = keys.sign(&claims(now.as_second())).unwrap();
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
}
