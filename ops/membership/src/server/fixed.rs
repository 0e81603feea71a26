//! The settings that the first server fixes for its cluster, and the cluster version that they
//! need.

use anyhow::{Result, ensure};
use kontiki_api::cluster_version::Feature;
use kontiki_config::{Fixed, Server};
use kontiki_pki::restored_tokens;
use kontiki_raft::Store;

/// Chooses the fixed settings for a data directory that has none yet.
pub(super) fn choose(config: &Server) -> Result<Fixed> {
    let mut fixed = config.fixed.for_new_cluster(&config.cluster.cluster_cidr)?;
    // A store restored from an etcdctl snapshot is an existing cluster, although it has no saved
    // settings.
    let is_new = !restored_tokens::exist(&config.common.data_dir) && !config.cluster.store_only;
    // Release 0.2.0 accepted a passphrase with any cluster version, so a version that is too low is
    // not an error here.
    let by_passphrase = config.backups.passphrase_file.is_some() && is_allowed(config);
    fixed.encrypts_secrets = is_new && (by_passphrase || config.common.is_cis);
    fixed.backs_up_volumes = is_new && by_passphrase && config.backups.has_volumes();
    if !fixed.is_default() {
        check_version(config)?;
    }
    Ok(fixed)
}

/// If the fixed settings are not the defaults, waits for the cluster version that keeps older
/// servers out, since they would ignore the settings. Join tokens are created only afterwards.
pub async fn exclude_older_servers(config: &Server, fixed: &Fixed, store: &Store) -> Result<()> {
    if !fixed.is_default() && !Feature::FixedSettings.is_allowed_by(store.cluster_version()) {
        check_version(config)?;
        store.wait_cluster_version(Feature::FixedSettings.since()).await;
    }
    Ok(())
}

fn is_allowed(config: &Server) -> bool {
    config.cluster_version.is_none_or(|version| Feature::FixedSettings.is_allowed_by(version))
}

fn check_version(config: &Server) -> Result<()> {
    ensure!(
        is_allowed(config),
        "a cluster that is created with --cluster-domain, --node-cidr-mask-size or encrypted \
         Secrets, as by --profile cis, needs --cluster-version {} or higher: earlier releases lack \
         these",
        Feature::FixedSettings.since()
    );
    Ok(())
}
