//! The flags of the `kube-apiserver` stand-in that `kontiki envtest` installs: a server's API
//! flags, plus envtest's flags for addresses and keys.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

use anyhow::{Context, Result, ensure};
use ipnet::IpNet;
use kontiki_apiserver::Options;
use kontiki_base::{
    telemetry::{self, LogFormat},
    tls::Identity,
};

use crate::{
    access::{Access, AccessSettings},
    admission::{Admission, AdmissionSettings},
    audit::{Audit, AuditSettings},
    authorization::{Authorization, AuthorizationSettings},
    features,
    logging::log_filter,
    network::PortRange,
    service_accounts::ServiceAccountSettings,
    table::settings,
    timeouts::TimeoutSettings,
    tls::{Tls, TlsSettings},
};

/// An admission plugin that is on by default in a Kontiki cluster, but off in kube-apiserver.
const NODE_RESTRICTION: &str = "NodeRestriction";

settings! {
    pub struct EnvtestSettings {
        include {
            access: AccessSettings,
            service_accounts: ServiceAccountSettings,
            tls: TlsSettings,
            authorization: AuthorizationSettings,
            admission: AdmissionSettings,
            audit: AuditSettings,
            timeouts: TimeoutSettings,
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
        /// Feature gates; most take only the value that equals Kontiki's behaviour
        feature_gates: Vec<String>, "NAME=BOOL";
        /// API versions that are on or off; only values that equal what Kontiki serves are accepted
        runtime_config: Vec<String>, "API=BOOL";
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

    pub fn identity(&self) -> Result<Identity> {
        let directory = self.cert_dir.as_ref().context("--cert-dir is missing")?;
        Ok(Identity::load(&directory.join("apiserver.crt"), &directory.join("apiserver.key"))?)
    }

    /// Rejects unsupported feature gates and API versions, except those named in `ignored`.
    pub fn check_features(&self, ignored: &[String]) -> Result<()> {
        let counts =
            |item: &&String| !ignored.iter().any(|name| item.split('=').next() == Some(name));
        let [gates, apis] = [&self.feature_gates, &self.runtime_config]
            .map(|items| Vec::from_iter(items.iter().flatten().filter(counts).cloned()));
        features::check_gates(Some(&gates))
            .and_then(|()| features::check_apis(Some(&apis)))
            .context("if the tests work without this, name it in `kontiki envtest DIR --ignore`")
    }

    /// Reads the files and sets the API server's options.
    pub fn apply(&self, options: &mut Options) -> Result<()> {
        ensure!(
            self.allow_privileged(),
            "--allow-privileged=false is not supported; use a level of pod security instead"
        );
        Access::from_settings(&self.access)?.apply(options)?;
        Authorization::from_settings(&self.authorization)?.apply(options)?;
        Admission::from_settings(&self.admission)?.apply(options)?;
        Audit::from_settings(&self.audit, None)?.apply(options)?;
        self.timeouts.checked()?.apply(options);
        options.service_accounts = self.service_accounts.flags()?.load()?;
        options.tls = Tls::from_settings(&self.tls)?.load()?;
        if !options.enable_admission_plugins.iter().any(|name| name == NODE_RESTRICTION) {
            options.disable_admission_plugins.push(NODE_RESTRICTION.to_owned());
        }
        let ports = self.service_node_port_range();
        options.node_ports = ports.first..=ports.last;
        options.service_cidrs = self.service_cluster_ip_range();
        options.advertise_address = self.advertise_address.unwrap_or(options.advertise_address);
        options.advertise_port = self.secure_port();
        options.switches = features::switches(self.feature_gates.as_deref());
        options.has_dns = false;
        options.dns_addresses.clear();
        options.has_ingress = false;
        options.has_local_volumes = false;
        Ok(())
    }
}
