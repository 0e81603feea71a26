//! The WireGuard tunnel to all other nodes.
//!
//! The private key never leaves the node. `wg` compares the configuration with the device's, so
//! connections to other nodes are not interrupted by a change.

use std::{
    fmt::Write as _,
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use ipnet::IpNet;
use kontiki_base::fs::{PRIVATE, write_atomic};

use super::plan::Remote;
use crate::{
    command::{self, Error as CommandError},
    routes::Device,
};

/// The port that WireGuard's own documentation uses.
const PORT: u16 = 51820;

/// Why there is no tunnel.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("cannot use the private key {}", path.display())]
    Key { path: PathBuf, source: io::Error },
    #[error("cannot run wg: install the package wireguard-tools")]
    Tools(#[source] CommandError),
    #[error(
        "this kernel has no WireGuard: load its module wireguard, or use Linux 5.6 or later with \
         CONFIG_WIREGUARD"
    )]
    Kernel(#[source] CommandError),
    #[error("cannot configure WireGuard")]
    Configure(#[source] CommandError),
}

#[derive(Clone)]
pub(super) struct Keys {
    private: String,
    pub(super) public: String,
}

/// Reads the key pair, or makes one.
pub(super) async fn keys(path: &Path) -> Result<Keys, Error> {
    let key_error = |source| Error::Key { path: path.to_owned(), source };
    let private = match fs::read_to_string(path) {
        Ok(text) => text.trim().to_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let new = command::run("wg", &["genkey"], "").await.map_err(Error::Tools)?;
            save(path, &new).map_err(key_error)?;
            new.trim().to_owned()
        }
        Err(error) => return Err(key_error(error)),
    };
    let public = command::run("wg", &["pubkey"], &format!("{private}\n")).await;
    let public = public.map_err(|error| match error {
        CommandError::Failed { message, .. } => {
            key_error(io::Error::new(io::ErrorKind::InvalidData, message))
        }
        error => Error::Tools(error),
    });
    Ok(Keys { private, public: public?.trim().to_owned() })
}

fn save(path: &Path, key: &str) -> io::Result<()> {
    write_atomic(path, key, PRIVATE)
}

/// Makes the device, unless another program provides it, and updates its peers if they are not those
/// that were `written` last.
pub(super) async fn apply(
    keys: &Keys,
    mtu: Option<u32>,
    remotes: &[Remote],
    written: &mut String,
) -> Result<(), Error> {
    let name = Device::Wireguard.name();
    if command::run("ip", &["link", "show", "dev", name], "").await.is_err() {
        let add = ["link", "add", name, "type", "wireguard"];
        command::run("ip", &add, "").await.map_err(Error::Kernel)?;
        written.clear();
    }
    let configuration = configuration(keys, remotes);
    if configuration != *written {
        let synced = command::run("wg", &["syncconf", name, "/dev/stdin"], &configuration).await;
        synced.map_err(Error::Configure)?;
        *written = configuration;
    }
    let mtu = mtu.map(|mtu| format!("link set {name} mtu {mtu}\n")).unwrap_or_default();
    let up = format!("{mtu}link set {name} up\n");
    command::run("ip", &["-batch", "-"], &up).await.map(drop).map_err(Error::Configure)
}

/// The configuration for `wg`.
fn configuration(keys: &Keys, remotes: &[Remote]) -> String {
    let mut text = format!("[Interface]\nPrivateKey = {}\nListenPort = {PORT}\n", keys.private);
    for remote in remotes {
        let Some(key) = &remote.key else { continue };
        let ranges: Vec<String> = remote.ranges.iter().map(IpNet::to_string).collect();
        let (endpoint, ranges) = (SocketAddr::new(remote.endpoint, PORT), ranges.join(", "));
        let _ = writeln!(
            text,
            "\n[Peer]\nPublicKey = {key}\nEndpoint = {endpoint}\nAllowedIPs = {ranges}"
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use expect_test::expect;

    use super::*;

    #[test]
    fn peers_have_their_pods_and_addresses() {
        let remote = |name: &str, endpoint: &str, ranges: &str, key: Option<&str>| Remote {
            name: name.to_owned(),
            endpoint: endpoint.parse().expect("an address"),
            gateways: Vec::new(),
            ranges: ranges.split(' ').map(|range| range.parse().expect("a range")).collect(),
            key: key.map(str::to_owned),
        };
        let remotes = [
            remote("n2", "10.1.0.12", "10.42.2.0/24 10.1.0.12/32", Some("KEY2")),
            remote("n3", "fd02::13", "fd42:0:0:3::/64 fd02::13/128", Some("KEY3")),
            remote("n4", "10.1.0.14", "10.42.4.0/24", None),
        ];
        let keys = Keys { private: "SECRET".to_owned(), public: "KEY1".to_owned() };
        let expected = expect![[r#"
            [Interface]
            PrivateKey = SECRET
            ListenPort = 51820

            [Peer]
            PublicKey = KEY2
            Endpoint = 10.1.0.12:51820
            AllowedIPs = 10.42.2.0/24, 10.1.0.12/32

            [Peer]
            PublicKey = KEY3
            Endpoint = [fd02::13]:51820
            AllowedIPs = fd42:0:0:3::/64, fd02::13/128
        "#]];
        expected.assert_eq(&configuration(&keys, &remotes));
    }

    #[test]
    fn private_key_is_readable_by_its_owner_only() {
        let directory = tempfile::tempdir().expect("a folder");
        let path = directory.path().join("wireguard.key");
        save(&path, "old\n").expect("a new file");
        save(&path, "new\n").expect("the file is replaced");
        assert_eq!(fs::read_to_string(&path).expect("the file"), "new\n");
        let mode = fs::metadata(&path).expect("the file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(fs::read_dir(directory.path()).expect("the folder").count(), 1);
    }
}
