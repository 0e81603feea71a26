//! Kontiki's installation on this host.

use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};
use kontiki_base::fs::rename;
use kontiki_config::Server;
use kontiki_json::Value;
use kontiki_membership::join::state::{DataDirectory, State};

use crate::{
    old::Installation,
    systemd::{self, AGENT, SERVER, Unit},
};

/// The file in the data folder by which a server remembers that it has seen the move end.
pub(crate) const ENDED: &str = "import-ended";

/// Returns the data folder that the services will use.
pub(crate) fn data_dir() -> Result<PathBuf> {
    let keys: Value = kontiki_config::read_layers(None, &Value::Null)?;
    Ok(keys["data-dir"].as_str().unwrap_or(kontiki_files::DATA_DIR).into())
}

/// Fails unless Kontiki is installed, and has not run here.
pub(crate) async fn check_unused(unit: Unit, data_dir: &Path) -> Result<()> {
    ensure!(
        unit.exists().await?,
        "this host has no service {}; install Kontiki with `sh install.sh --no-start`",
        unit.0
    );
    let is_used = State::load(data_dir)?.is_some()
        || data_dir.join("pki/ca.crt").exists()
        || data_dir.join("store/state").exists()
        || SERVER.is_active().await
        || AGENT.is_active().await;
    ensure!(
        !is_used,
        "Kontiki runs here, or has a cluster in {}; stop it, and run `kontiki reset`",
        data_dir.display()
    );
    Ok(())
}

/// Makes the bundled `nft` and `ctr` available, which a service would unpack only at its start.
pub(crate) fn unpack_programs(data_dir: &Path) -> Result<()> {
    if !kontiki_bundle::is_unpacked(data_dir) && kontiki_bundle::is_carried() {
        let _lock = DataDirectory::open(data_dir)?;
        kontiki_bundle::unpack(data_dir)?;
    }
    kontiki_bundle::select(data_dir, kontiki_bundle::Origin::Bundle);
    Ok(())
}

/// Fails if a port of the store belongs to a program that the import will not stop.
pub(crate) fn check_ports(server: &Server, old: &Installation) -> Result<()> {
    const OF_ETCD: [u16; 2] = [2379, 2380];
    for (address, key) in
        [(server.store_listen(), "store-port"), (server.peer_listen(), "peer-port")]
    {
        let will_be_free = old.has_etcd() && OF_ETCD.contains(&address.port());
        ensure!(
            will_be_free || std::net::TcpListener::bind(address).is_ok(),
            "port {} is in use, as by an etcd that runs as a service; set another {key} in \
             /etc/kontiki/config.yaml of all control nodes",
            address.port()
        );
    }
    Ok(())
}

/// Renames a folder, or copies it if either end is a disk of its own, as a store may have. After a
/// copy, the caller deletes `from`.
pub(crate) async fn move_folder(from: &Path, to: &Path) -> Result<()> {
    if rename(from, to).is_ok() {
        return Ok(());
    }
    let real = fs::canonicalize(to).unwrap_or_else(|_| to.to_owned());
    systemd::run(Path::new("cp"), &[Path::new("-aT"), from, &real], "").await?;
    kontiki_files::sync_tree(&real)
}

/// Returns the addresses of this host's interfaces. Binding an address would prove nothing, since
/// hosts with keepalived often allow any.
pub(crate) fn addresses() -> Result<Vec<IpAddr>> {
    Ok(kontiki_netlink::address::list()?.iter().map(|address| address.local.addr()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_store_moves_into_a_link_to_a_disk() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        systemd::write_file(&at("staged/state/CURRENT"), "1", 0o600).unwrap();
        fs::create_dir_all(at("disk/lost+found")).unwrap();
        std::os::unix::fs::symlink("disk", at("store")).unwrap();
        move_folder(&at("staged"), &at("store")).await.unwrap();
        assert_eq!(fs::read_to_string(at("disk/state/CURRENT")).unwrap(), "1");
    }
}
