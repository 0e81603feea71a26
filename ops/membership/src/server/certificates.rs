//! A server's certificates. They are issued at startup, and renewed before expiry or on rotation.
//! The administrator's certificates are also written to the data directory.

use std::{
    future::ready,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
};

use anyhow::Result;
use jiff::Timestamp;
use kontiki_base::{tasks::Tasks, tls::Roots};
use kontiki_config::{Server, nth_address};
use kontiki_pki::{Directory, Secrets, ServerIdentities, ServerNames, renewal};
use parking_lot::Mutex;

use super::bootstrap::Prepared;
use crate::join::state::{DataDirectory, State};

/// The certificates of a server, and the secrets that they are issued with.
pub struct Certificates {
    pub identities: ServerIdentities,
    /// Locked while certificates are replaced or written.
    secrets: Mutex<Secrets>,
    pub server: ServerNames,
    pki: Directory,
    directory: PathBuf,
    /// The API's address, or `None` for a witness.
    api_address: Option<SocketAddr>,
}

impl Certificates {
    /// Issues certificates with every address of this server.
    pub fn issue(
        config: &Server,
        directory: &DataDirectory,
        prepared: &Prepared,
        api_address: SocketAddr,
        node_addresses: &[IpAddr],
    ) -> Result<Arc<Certificates>> {
        let server = names(config, prepared, api_address.ip(), node_addresses);
        let certificates = Certificates {
            identities: ServerIdentities::issue(&prepared.secrets, &server)?,
            secrets: Mutex::new(prepared.secrets.clone()),
            server,
            pki: prepared.pki.clone(),
            directory: directory.path.clone(),
            api_address: (!config.is_witness).then_some(api_address),
        };
        certificates.save()?;
        Ok(Arc::new(certificates))
    }

    pub fn secrets(&self) -> Secrets {
        self.secrets.lock().clone()
    }

    /// Renews the certificates in the background.
    pub fn renew_before_expiry(self: Arc<Self>, tasks: &Tasks) -> Result<()> {
        let first = due(&self.identities)?;
        tasks.spawn_permanent("certificate renewal", self, move |certificates, _| async move {
            renewal::keep(Timestamp::now, first, || ready(certificates.renew())).await;
        });
        Ok(())
    }

    fn renew(&self) -> Result<Timestamp> {
        self.replace(&self.secrets.lock())?;
        self.save()?;
        due(&self.identities)
    }

    fn replace(&self, secrets: &Secrets) -> Result<()> {
        self.identities.replace(&ServerIdentities::issue(secrets, &self.server)?)?;
        tracing::info!("the certificates of this server are renewed");
        Ok(())
    }

    /// Uses rotated secrets from now on. They are not saved yet.
    pub(super) fn adopt(&self, new: &Secrets) -> Result<()> {
        let mut own = self.secrets.lock();
        let has_other_roots = own.cluster != new.cluster;
        if has_other_roots {
            self.identities.replace_roots(new)?;
        }
        if has_other_roots || own.certificates_serial != new.certificates_serial {
            self.replace(new)?;
        }
        own.clone_from(new);
        Ok(())
    }

    /// Writes rotated secrets, and the administrator's certificates and kubeconfig.
    pub fn save(&self) -> Result<()> {
        let secrets = self.secrets.lock();
        if secrets.serial != 0 {
            self.pki.save(&secrets)?;
        }
        self.pki.save_identity("admin", &self.identities.admin.identity())?;
        self.pki.save_identity("store/client", &self.identities.store_client.identity())?;
        drop(secrets);
        self.save_kubeconfig()
    }

    /// Writes the administrator's kubeconfig: this server first, then the other saved ones.
    pub fn save_kubeconfig(&self) -> Result<()> {
        let secrets = self.secrets.lock();
        let mut servers =
            State::load(&self.directory)?.map(|state| state.servers).unwrap_or_default();
        if let Some(own) = self.api_address.map(|own| own.to_string()) {
            servers.retain(|server| *server != own);
            servers.insert(0, own);
        }
        let admin = self.identities.admin.identity();
        let roots = Roots { pem: secrets.cluster.published() };
        let text = kontiki_kubeconfig::render(&servers, &roots, &admin)?;
        kontiki_files::write_private(&self.directory.join("admin.kubeconfig"), &text)
    }
}

/// Issues certificates for the agent of a server without a store, and renews them in the background.
/// They follow no rotation, because servers get rotated keys from their store.
pub fn issue_without_store(
    secrets: Secrets,
    server: ServerNames,
    tasks: &Tasks,
) -> Result<ServerIdentities> {
    let identities = ServerIdentities::issue(&secrets, &server)?;
    let first = due(&identities)?;
    let in_use = identities.clone();
    let renew = Arc::new(move || {
        in_use.replace(&ServerIdentities::issue(&secrets, &server)?)?;
        due(&in_use)
    });
    tasks.spawn_permanent("certificate renewal", renew, move |renew, _| async move {
        renewal::keep(Timestamp::now, first, || ready(renew())).await;
    });
    Ok(identities)
}

fn due(identities: &ServerIdentities) -> Result<Timestamp> {
    Ok(renewal::due(Timestamp::now(), kontiki_pki::expiry(&identities.api.identity().chain_pem)?))
}

fn names(
    config: &Server,
    prepared: &Prepared,
    advertised: IpAddr,
    node_addresses: &[IpAddr],
) -> ServerNames {
    let cluster = &prepared.state.cluster;
    let mut addresses =
        vec![advertised, [127, 0, 0, 1].into(), std::net::Ipv6Addr::LOCALHOST.into()];
    addresses.extend(node_addresses);
    addresses.extend(&config.common.worker.cloud.external_addresses);
    addresses.extend(config.vip);
    addresses.extend(Some(config.bind_address).filter(|address| !address.is_unspecified()));
    addresses.extend(cluster.service_cidr.iter().map(|cidr| nth_address(cidr, 1)));
    let mut names = Vec::new();
    for host in &config.tls_san {
        match host.parse() {
            Ok(address) => addresses.push(address),
            Err(_) => names.push(host.clone()),
        }
    }
    ServerNames {
        node: config.common.node_name.clone(),
        kubelet: node_addresses.to_vec(),
        names,
        addresses,
        domain: cluster.cluster_domain.clone(),
    }
}
