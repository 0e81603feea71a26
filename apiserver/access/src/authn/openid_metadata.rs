//! The OpenID Connect discovery document and the JSON Web Key Set of the service account issuer
//! (OpenID Connect Discovery 1.0, RFC 7517). Other systems, such as cloud providers, verify service
//! account tokens with them.

use std::net::SocketAddr;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use kontiki_base::digest::sha256;
use kontiki_json::{Value, json};

use super::{KeyError, service_account::TokenKeys};

/// Path of the JSON Web Key Set.
const KEYS_PATH: &str = "/openid/v1/jwks";
/// The signature algorithm of all service account tokens.
const ALGORITHM: &str = "ES256";
/// An uncompressed point of the curve P-256: a tag byte and two coordinates.
const POINT_BYTES: usize = 1 + 2 * COORDINATE_BYTES;
const COORDINATE_BYTES: usize = 32;

/// The public key of service account tokens.
#[derive(Clone)]
pub struct PublicKey {
    /// The key ID in tokens: the hash of its DER encoding, as in kube-apiserver.
    pub id: String,
    x: String,
    y: String,
}

impl PublicKey {
    /// The public key of a P-256 key pair.
    pub fn from_key_pair(pair: &rcgen::KeyPair) -> Result<PublicKey, KeyError> {
        use rcgen::PublicKeyData as _;

        let point = pair.der_bytes();
        if point.len() != POINT_BYTES {
            return Err(KeyError("it is not a P-256 key".to_owned()));
        }
        let (x, y) = point[1..].split_at(COORDINATE_BYTES);
        Ok(PublicKey {
            id: URL_SAFE_NO_PAD.encode(sha256(pair.subject_public_key_info())),
            x: URL_SAFE_NO_PAD.encode(x),
            y: URL_SAFE_NO_PAD.encode(y),
        })
    }

    fn to_value(&self) -> Value {
        json!({
            "use": "sig",
            "kty": "EC",
            "kid": self.id,
            "crv": "P-256",
            "alg": ALGORITHM,
            "x": self.x,
            "y": self.y,
        })
    }
}

/// One of the two documents with its media type, by the segments of its path. `server` is the
/// address in the URL of the key set.
pub fn document(
    tokens: &TokenKeys,
    server: SocketAddr,
    path: &[&str],
) -> Option<(&'static str, Value)> {
    match path {
        [".well-known", "openid-configuration"] => {
            let keys = format!("https://{server}{KEYS_PATH}");
            Some(("application/json", configuration(tokens.issuer(), &keys)))
        }
        ["openid", "v1", "jwks"] => {
            let keys: Vec<Value> = tokens.published().iter().map(PublicKey::to_value).collect();
            Some(("application/jwk-set+json", json!({"keys": keys})))
        }
        _ => None,
    }
}

fn configuration(issuer: &str, keys: &str) -> Value {
    json!({
        "issuer": issuer,
        "jwks_uri": keys,
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": [ALGORITHM],
    })
}
