//! Encrypts Secrets as kube-apiserver's provider `aesgcm` does, with a key made for the export.

use anyhow::{Result, anyhow};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use base64::{Engine, engine::general_purpose::STANDARD};
use kontiki_json::{Value, json};

const KEY_NAME: &str = "export";

pub(crate) struct Encryption {
    secret: [u8; 32],
    key: LessSafeKey,
}

impl Encryption {
    pub(crate) fn generate() -> Encryption {
        let secret: [u8; 32] = rand::random();
        let key = UnboundKey::new(&AES_256_GCM, &secret).expect("its keys have 32 bytes");
        Encryption { secret, key: LessSafeKey::new(key) }
    }

    /// Encrypts a value, which only the same key of the store can hold afterwards.
    pub(crate) fn encrypt(&self, store_key: &str, mut value: Vec<u8>) -> Result<Vec<u8>> {
        let nonce: [u8; NONCE_LEN] = rand::random();
        let unique = Nonce::assume_unique_for_key(nonce);
        self.key
            .seal_in_place_append_tag(unique, Aad::from(store_key), &mut value)
            .map_err(|_| anyhow!("cannot encrypt {store_key}"))?;
        Ok([format!("k8s:enc:aesgcm:v1:{KEY_NAME}:").as_bytes(), &nonce, &value].concat())
    }

    /// Returns the EncryptionConfiguration. Later writes use `secretbox`, because a key of `aesgcm`
    /// has to be rotated after 200,000 writes.
    pub(crate) fn configuration(&self) -> Value {
        let keys = |name: &str, secret: [u8; 32]| {
            let secret = STANDARD.encode(secret);
            json!({"keys": [{"name": name, "secret": secret}]})
        };
        let providers = [
            json!({"secretbox": keys("key1", rand::random())}),
            json!({"aesgcm": keys(KEY_NAME, self.secret)}),
        ];
        json!({
            "apiVersion": "apiserver.config.k8s.io/v1",
            "kind": "EncryptionConfiguration",
            "resources": [{"resources": ["secrets"], "providers": providers.to_vec()}],
        })
    }
}
