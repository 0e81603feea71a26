//! What an agent keeps and reports of rotations.

use std::time::Duration;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Node;
use kontiki_base::{backoff::Backoff, tls::Roots};
use kontiki_client::{Client, ObjectKey, Patch};
use kontiki_json::json;
use kontiki_pki::Directory;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::join::wire::rotation::{AgentReport, REPORT_ANNOTATION};

/// The trusted CAs, in the `pki` directory.
pub(super) const CA: &str = "ca.crt";
const FILE: &str = "rotation.json";

/// The contents of `pki/rotation.json`. Serials are those of the cluster's secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Followed {
    /// The serial of the trusted CAs.
    pub(super) ca_serial: u64,
    /// The serial under which the node's certificates were issued.
    pub(super) certificates_serial: u64,
    /// Hashes of previously trusted CAs. The agent may still be started with a token that pins one
    /// of them.
    pub(super) former_hashes: Vec<String>,
}

impl Followed {
    pub(super) fn load(pki: &Directory) -> Result<Followed> {
        let path = pki.file(FILE);
        let Some(text) = kontiki_files::read_if_exists(&path)? else {
            return Ok(Followed::default());
        };
        serde_json::from_str(&text).with_context(|| format!("{} is damaged", path.display()))
    }

    /// Writes the file, unless the cluster has never rotated anything.
    pub(super) fn save(&self, pki: &Directory) -> Result<()> {
        if *self == Followed::default() {
            return kontiki_files::remove_if_exists(&pki.file(FILE));
        }
        kontiki_files::write_private(&pki.file(FILE), &serde_json::to_string_pretty(self)?)
    }

    /// Saves the CAs if `serial` is newer than the saved serial. Returns whether they were saved.
    pub(super) fn save_roots(pki: &Directory, serial: u64, roots: &Roots) -> Result<bool> {
        let mut followed = Followed::load(pki)?;
        if serial <= followed.ca_serial {
            return Ok(false);
        }
        kontiki_pki::fingerprints(roots).context("the cluster's CA")?;
        followed.former_hashes.extend(kontiki_pki::fingerprints(&Roots::load(&pki.file(CA))?)?);
        followed.former_hashes.sort();
        followed.former_hashes.dedup();
        // In this order a crash loses no hash, and leaves no serial without its CAs.
        followed.save(pki)?;
        kontiki_files::write_private(&pki.file(CA), &roots.pem)?;
        Followed { ca_serial: serial, ..followed }.save(pki)?;
        Ok(true)
    }
}

/// How often the report is written again, because a Node that was deleted and registered again has
/// lost it. An unchanged report causes no write in the store.
const REPORT_INTERVAL: Duration = Duration::from_mins(10);

/// Writes each report to the Node, which may not be registered yet.
pub(super) async fn report(client: &Client, node: &str, mut reports: watch::Receiver<AgentReport>) {
    let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(60));
    loop {
        let annotations =
            json!({REPORT_ANNOTATION: json!(*reports.borrow_and_update()).to_string()});
        let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
        let failed = client.patch::<Node>(&ObjectKey::new("", node), patch).await.err();
        match &failed {
            Some(error) => tracing::debug!("the node's certificates are not reported: {error}"),
            None => backoff.reset(),
        }
        // Nodes that have started together must not report together.
        let interval = rand::random_range(REPORT_INTERVAL / 2..REPORT_INTERVAL);
        tokio::select! { biased;
            changed = reports.changed() => if changed.is_err() { return },
            () = backoff.wait(), if failed.is_some() => {}
            () = tokio::time::sleep(interval) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use kontiki_base::pki::Authority;

    use super::*;

    #[test]
    fn answer_of_a_server_that_is_behind_does_not_bring_old_roots_back() {
        let data = tempfile::tempdir().unwrap();
        let pki = Directory::new(data.path());
        let [old, new] = ["old", "new"].map(|name| Authority::generate(name).unwrap());
        let roots = |authority: &Authority| Roots { pem: authority.certificate_pem.clone() };
        kontiki_files::create_private_directory(&pki.file("")).unwrap();
        kontiki_files::write_private(&pki.file(CA), &old.certificate_pem).unwrap();
        assert!(Followed::save_roots(&pki, 7, &roots(&new)).unwrap());
        assert!(!Followed::save_roots(&pki, 6, &roots(&old)).unwrap());
        assert!(Followed::save_roots(&pki, 8, &Roots { pem: String::new() }).is_err());
        assert_eq!(Roots::load(&pki.file(CA)).unwrap(), roots(&new));
        assert_eq!(Followed::load(&pki).unwrap().former_hashes, [old.fingerprint().unwrap()]);
    }
}
