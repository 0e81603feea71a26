//! Tracks which machine owns a node name.
//!
//! An agent keeps a random secret in its data directory and writes its hash to its Node. A join under
//! that name then needs the secret, until the Node is deleted or the name is released.

use std::path::Path;

use anyhow::Result;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use k8s_openapi::api::core::v1::Node;
use kontiki_base::digest::sha256;
use kontiki_client::{Client, Error, ObjectKey, Patch};
use kontiki_json::json;

/// The annotation of a Node with the hash of its machine's secret.
pub const ANNOTATION: &str = "kontiki.dev/name-holder";
/// The value of [`ANNOTATION`] while any machine may take the name.
pub(crate) const RELEASED: &str = "released";
/// The secret's file. It is outside `pki`, so that it survives when that directory is removed for a
/// rejoin.
pub(crate) const SECRET_FILE: &str = "node-secret";

/// The owner of a node name, from one machine's point of view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// The machine that asks.
    This,
    Other,
    /// An administrator has released the name.
    Released,
    /// The Node names no holder: its agent has not created it, or runs an earlier release.
    Unknown,
}

/// Determines who holds a Node's name by comparing its annotation with the hash of `secret`.
pub fn identify(node: &Node, secret: Option<&str>) -> Holder {
    match node.metadata.annotations.as_ref().and_then(|all| all.get(ANNOTATION)) {
        None => Holder::Unknown,
        Some(mark) if mark == RELEASED => Holder::Released,
        Some(mark) if secret.is_some_and(|secret| hash(secret) == *mark) => Holder::This,
        Some(_) => Holder::Other,
    }
}

/// Hashes a secret for the Node's annotation.
pub fn hash(secret: &str) -> String {
    URL_SAFE_NO_PAD.encode(sha256(secret))
}

/// Writes `mark` to the Node's holder annotation. Fails with a conflict if the Node has changed
/// since it was read.
pub async fn write(client: &Client, node: &Node, mark: &str) -> Result<(), Error> {
    let key = ObjectKey::new("", node.metadata.name.clone().unwrap_or_default());
    let version = node.metadata.resource_version.clone();
    let metadata = json!({"resourceVersion": version, "annotations": {ANNOTATION: mark}});
    client.patch::<Node>(&key, Patch::Merge(json!({"metadata": metadata}))).await.map(drop)
}

/// Lets any machine take a name.
pub async fn release(client: &Client, name: &str) -> Result<(), Error> {
    let patch = Patch::Merge(json!({"metadata": {"annotations": {ANNOTATION: RELEASED}}}));
    client.patch::<Node>(&ObjectKey::new("", name), patch).await.map(drop)
}

/// The secret in a data directory, if it has one.
pub fn saved_secret(data_dir: &Path) -> Result<Option<String>> {
    let text = kontiki_files::read_if_exists(&data_dir.join(SECRET_FILE))?;
    Ok(text.map(|text| text.trim().to_owned()).filter(|secret| !secret.is_empty()))
}

/// Returns the secret in the data directory, creating it on first use.
pub fn secret(data_dir: &Path) -> Result<String> {
    if let Some(secret) = saved_secret(data_dir)? {
        return Ok(secret);
    }
    let secret = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
    kontiki_files::write_private(&data_dir.join(SECRET_FILE), &format!("{secret}\n"))?;
    Ok(secret)
}

/// Returns the error message for a name that is taken, with remedies.
pub fn taken(name: &str) -> String {
    format!(
        "the node name {name:?} belongs to another machine; give this one another with \
         --node-name, or if it replaces that machine, run `kontiki node release {name}` first"
    )
}

/// Whether a machine with this secret may join under the name of a Node.
pub(crate) fn may_join(node: &Node, secret: Option<&str>) -> bool {
    match identify(node, secret) {
        Holder::This | Holder::Released => true,
        Holder::Other => false,
        // Older agents have no secret. They rejoin only after downtime, so their Node is not Ready.
        Holder::Unknown => {
            let conditions = node.status.iter().flat_map(|status| &status.conditions).flatten();
            !conditions
                .into_iter()
                .any(|condition| condition.type_ == "Ready" && condition.status == "True")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_for_its_holder_until_it_is_released() {
        let own = hash("own");
        for (mark, ready, secret, expected) in [
            (Some(own.as_str()), "True", Some("own"), true),
            (Some(&own), "True", Some("other"), false),
            (Some(&own), "Unknown", Some("other"), false),
            (Some(&own), "Unknown", Some(own.as_str()), false),
            (Some(&own), "Unknown", None, false),
            (Some(RELEASED), "True", Some("other"), true),
            (Some(RELEASED), "True", None, true),
            (None, "True", Some("own"), false),
            (None, "Unknown", None, true),
        ] {
            let annotations = mark.map(|mark| json!({ANNOTATION: mark}));
            let node = json!({
                "metadata": {"annotations": annotations},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            });
            let node: Node = kontiki_json::from_value(node).unwrap();
            assert_eq!(may_join(&node, secret), expected, "{mark:?} {ready} {secret:?}");
        }
    }

    #[test]
    fn the_secret_is_made_once() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(saved_secret(directory.path()).unwrap(), None);
        let made = secret(directory.path()).unwrap();
        assert_eq!((made.len(), secret(directory.path()).unwrap()), (43, made));
    }
}
