//! Finds and decrypts the objects of one namespace in a backup.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kontiki_api::meta;
use kontiki_apiserver::storage::{
    Keys,
    encryption::{DataKey, key_id},
    envelope,
};
use kontiki_json::Value;
use kontiki_pki::{
    Secrets,
    keyring::{self, Encryption, Keyring},
};
use kontiki_raft::{KeyRange, KeyValue, RangeRequest, backup::Unpacked};

use crate::{encrypted_keys, encrypted_keys::SECRETS, protection::DATA_KEYS};

const PAGE_KEYS: u64 = 128;
/// The size limit for a namespace's objects, which are held in memory until they are sent.
const BYTES_MAX: usize = 512 << 20;

/// Returns the encryption keys for the backup's Secrets. The cluster may have rotated its keys
/// since.
pub(crate) fn data_keys(
    backup: &Unpacked,
    own: Option<&Secrets>,
    passphrase: Option<&str>,
) -> Result<Vec<DataKey>> {
    let stored = find(backup, Keys::default().keyring())?;
    let Some(stored) = stored.filter(|kv| keyring::encrypts_secrets(&kv.value)) else {
        return Ok(Vec::new());
    };
    let attachment =
        |name: &str| backup.inspection.attachments.iter().find(|file| file.name == name);
    let encryption: Option<Encryption> = if let Some(keys) = attachment(DATA_KEYS) {
        serde_json::from_slice(&keys.contents).context("the keys in the backup are damaged")?
    } else if let Some(Ok(keyring)) = own.map(|own| Keyring::open(&stored.value, own)) {
        keyring.encryption
    } else if let Some((sealed, passphrase)) = attachment(SECRETS).zip(passphrase) {
        let former = encrypted_keys::open(&sealed.contents, passphrase);
        Keyring::open(&stored.value, &former.context("the passphrase")?)?.encryption
    } else {
        None
    };
    Ok(encryption.iter().flat_map(Encryption::data_keys).collect())
}

/// Returns the Namespace, followed by its objects other than Events and by the PersistentVolumes of
/// its claims. The list is empty if the backup has no such namespace.
pub(crate) fn objects(backup: &Unpacked, keys: &[DataKey], namespace: &str) -> Result<Vec<Value>> {
    let Some(own) = find(backup, format!("/registry/namespaces/{namespace}"))? else {
        return Ok(Vec::new());
    };
    let mut objects = Vec::from_iter(decode(&own, keys)?);
    let mut bytes = 0;
    let mut request = RangeRequest::new(KeyRange::prefix("/registry/"));
    request.query.limit = PAGE_KEYS;
    request.with_count = false;
    loop {
        let page = backup.range(&request)?.kvs;
        let Some(last) = page.last() else { return Ok(objects) };
        request.query.range.start = [&last.key[..], &[0]].concat().into();
        for kv in page.iter().filter(|kv| may_be_in(&kv.key, namespace)) {
            let object = decode(kv, keys)?.filter(|object| meta::namespace(object) == namespace);
            let Some(object) = object else { continue };
            bytes += kv.value.len();
            ensure!(
                bytes <= BYTES_MAX,
                "{namespace} has over {} MiB of objects; use `kontiki snapshot restore`",
                BYTES_MAX >> 20
            );
            if object["kind"] == "PersistentVolumeClaim"
                && let Some(name) = object["spec"]["volumeName"].as_str()
                && let Some(volume) = find(backup, format!("/registry/persistentvolumes/{name}"))?
            {
                objects.extend(decode(&volume, keys)?);
            }
            objects.push(object);
        }
    }
}

fn may_be_in(key: &[u8], namespace: &str) -> bool {
    !key.starts_with(b"/registry/events/")
        && key.rsplit(|byte| *byte == b'/').nth(1) == Some(namespace.as_bytes())
}

pub(crate) fn find(backup: &Unpacked, key: String) -> Result<Option<KeyValue>> {
    Ok(backup.range(&RangeRequest::new(KeyRange::key(key)))?.kvs.pop())
}

/// Decodes a stored value. Returns `None` if it is not an API object.
fn decode(kv: &KeyValue, keys: &[DataKey]) -> Result<Option<Value>> {
    let place = String::from_utf8_lossy(&kv.key);
    match envelope::open(&decrypt(kv, keys)?) {
        Err(envelope::Error::Foreign) => Ok(None),
        opened => Ok(Some(Value::parse(&opened.with_context(|| place.into_owned())?.json)?)),
    }
}

/// Returns a stored value without its encryption.
pub(crate) fn decrypt(kv: &KeyValue, keys: &[DataKey]) -> Result<Bytes> {
    let place = String::from_utf8_lossy(&kv.key);
    let value = match key_id(&kv.value) {
        0 => Some(kv.value.clone()),
        id => {
            keys.iter().find(|key| key.id() == id).and_then(|key| key.decrypt(&kv.key, &kv.value))
        }
    };
    value.with_context(|| {
        format!(
            "cannot decrypt {place}; give the backup's passphrase to the servers with \
             --backup-passphrase-file, or for a file to the command with --passphrase-file"
        )
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn the_passphrase_alone_opens_a_namespace_of_an_earlier_release() {
        let data = Path::new(env!("CARGO_MANIFEST_DIR"));
        let data = data.join("../../raft/tests/data/encrypted-secrets");
        let directory = tempfile::tempdir().unwrap();
        let backup = Unpacked::new(&data.join("backup"), directory.path()).unwrap();
        let passphrase = encrypted_keys::read_passphrase(&data.join("passphrase")).unwrap();
        let keys = data_keys(&backup, None, Some(&passphrase)).unwrap();

        let found = objects(&backup, &keys, "default").unwrap();
        assert_eq!(found[0]["kind"], "Namespace");
        assert!(found[1..].iter().all(|object| meta::namespace(object) == "default"));
        assert!(found.iter().any(|object| object["data"]["value"] == "dg=="));
        assert!(objects(&backup, &keys, "missing").unwrap().is_empty());
        let error = objects(&backup, &[], "default").unwrap_err().to_string();
        assert!(error.contains("--backup-passphrase-file"), "{error}");
    }
}
