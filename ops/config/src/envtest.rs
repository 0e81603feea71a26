//! The flags of the `kube-apiserver` that `kontiki envtest` writes: those of a server's API, and
//! those with which envtest passes its address and keys.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

use anyhow::{Context, Result, ensure};
use ipnet::IpNet;
use kontiki_apiserver::Options;
use kontiki_base::{
    telemetry::{self, LogFormat},
    tls::{self, ClientCertificates, Identity},
};

use crate::{
    access::{Access, AccessSettings},
    logging::log_filter,
    network::PortRange,
    table::settings,
};

/// On in a Kontiki cluster, and off in kube-apiserver.
const NODE_RESTRICTION: &str = "NodeRestriction";

settings! {
    pub struct EnvtestSettings {
        include {
            access: AccessSettings,
        }
        /// URL of the etcd from the same folder
        etcd_servers: String, "URL";
        /// Folder with apiserver.crt and apiserver.key
        cert_dir: PathBuf, "DIR";
        /// Address to listen on
        bind_address: IpAddr, "IP", default "127.0.0.1";
        /// Port to listen on
        secure_port: u16, "PORT", default "6443";
        /// Address in the endpoints of the Service kubernetes
        advertise_address: IpAddr, "IP", prose "that of --bind-address";
        /// Ranges of Service addresses
        service_cluster_ip_range: Vec<IpNet>, "CIDRS", default "10.0.0.0/24";
        /// Range of node ports
        service_node_port_range: PortRange, "RANGE", default "30000-32767";
        /// Accept privileged containers; it cannot be turned off
        allow_privileged: bool, default "true";
        /// Verbosity; from 4 on, the log has debug messages
        v: u32, "LEVEL", default "0";
        /// TEMP
        client_ca_file: PathBuf, "FILE";
        /// TEMP
        service_account_issuer: String, "FILE";
        /// TEMP
        service_account_key_file: PathBuf, "FILE";
        /// TEMP
        service_account_signing_key_file: PathBuf, "FILE";
        /// TEMP
        feature_gates: String, "FILE";
        /// TEMP
        runtime_config: String, "FILE";
    }
}

impl EnvtestSettings {
    pub fn start_logging(&self) -> Result<()> {
        let filter = log_filter(if self.v() >= 4 { "info,kontiki=debug" } else { "info" });
        telemetry::init(&filter, LogFormat::Text).map_err(anyhow::Error::msg)
    }

    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.bind_address(), self.secure_port())
    }

    pub fn etcd_url(&self) -> Result<&str> {
        self.etcd_servers.as_deref().context("--etcd-servers is missing")
    }

    /// Sets the API server's options, and returns the TLS of its port. Feature gates and API versions
    /// in `ignored` are not refused.
    pub fn apply(
        &self,
        options: &mut Options,
        _ignored: &[String],
    ) -> Result<rustls::ServerConfig> {
        ensure!(
            self.allow_privileged(),
            "--allow-privileged=false is not supported; use a level of pod security instead"
        );
        Access::from_settings(&self.access)?.apply(options)?;
        if let Some(path) = &self.client_ca_file {
            options.cluster_roots = tls::Roots::load(path)?;
        }
        if !options.enable_admission_plugins.iter().any(|name| name == NODE_RESTRICTION) {
            options.disable_admission_plugins.push(NODE_RESTRICTION.to_owned());
        }
        let ports = self.service_node_port_range();
        options.node_ports = ports.first..=ports.last;
        options.service_cidrs = self.service_cluster_ip_range();
        options.advertise_address = self.advertise_address.unwrap_or(options.advertise_address);
        options.advertise_port = self.secure_port();
        (options.has_ingress, options.has_local_volumes) = (false, false);
        let directory = self.cert_dir.as_ref().context("--cert-dir is missing")?;
        let identity =
            Identity::load(&directory.join("apiserver.crt"), &directory.join("apiserver.key"))?;
        let clients = ClientCertificates::Requested;
        Ok(tls::server_config(identity, &options.cluster_roots, clients, &[b"h2", b"http/1.1"])?)
    }
}
