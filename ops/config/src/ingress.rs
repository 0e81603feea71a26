//! The settings of a node's proxy for Ingresses and Gateways.

use std::{net::IpAddr, path::Path, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use ipnet::IpNet;
use kontiki_ingress::{
    Destination, LogFormat,
    drain::Drain,
    handover::{self, Handover},
};
use kontiki_kubelet::resources::quantity;

use crate::table::settings;

settings! {
    pub(crate) struct IngressSettings {
        /// Port of this node for HTTP requests to Ingresses; 0 disables it
        ingress_http_port: u16, "PORT", default "80";
        /// Port of this node for HTTPS requests to Ingresses; 0 disables it
        ingress_https_port: u16, "PORT", default "443";
        /// File for the access log of Ingresses, or - for standard output
        ingress_access_log: String, "FILE", prose "none";
        /// Format of that log: combined, as nginx has it, or json, which also names pod and cause
        ingress_access_log_format: String, "FORMAT", default "combined";
        /// Memory that the clients of Ingresses and Gateways may use together, as in 2Gi
        ingress_memory: String, "QUANTITY", prose "a quarter of the machine's";
        /// How long uploads, WebSockets and streams go on after a stop, restart or upgrade of this node
        ingress_drain_timeout: Duration, "TIME", default "1m";
        /// Proxies in front of Ingress whose X-Forwarded headers are believed
        ingress_trusted_proxies: Vec<String>, "CIDRS", prose "none";
        /// Load balancers in front of Ingress whose connections begin with a PROXY protocol header
        ingress_proxy_protocol_from: Vec<String>, "CIDRS", prose "none";
        /// Let Ingresses use Services of type ExternalName as backends
        ingress_external_names: bool;
    }
}

#[derive(Clone, Debug)]
pub struct Ingress {
    http_port: Option<u16>,
    https_port: Option<u16>,
    access_log: Option<Destination>,
    access_log_format: LogFormat,
    memory: Option<u64>,
    trusted_proxies: Vec<IpNet>,
    proxy_protocol_from: Vec<IpNet>,
    external_names: bool,
    own_ports: Vec<u16>,
    handover: Handover,
    pub drain: Drain,
}

impl Ingress {
    /// Validates the settings. `own_ports` are Kontiki's own ports, which no address in a route may
    /// reach.
    pub(super) fn from_settings(
        settings: &IngressSettings,
        own_ports: Vec<u16>,
    ) -> Result<Ingress> {
        let port = |port: u16| (port > 0).then_some(port);
        let http_port = port(settings.ingress_http_port());
        let https_port = port(settings.ingress_https_port());
        ensure!(
            http_port.is_none() || http_port != https_port,
            "--ingress-http-port and --ingress-https-port {} must differ",
            https_port.unwrap_or_default()
        );
        let ranges = |flag: &str, texts: &Option<Vec<String>>| {
            texts.iter().flatten().map(|text| range(flag, text)).collect::<Result<Vec<_>>>()
        };
        let access_log_format = match &*settings.ingress_access_log_format() {
            "combined" => LogFormat::Combined,
            "json" => LogFormat::Json,
            other => bail!("--ingress-access-log-format {other:?} is neither combined nor json"),
        };
        Ok(Ingress {
            access_log_format,
            memory: settings.ingress_memory.as_deref().map(memory).transpose()?,
            http_port,
            https_port,
            access_log: settings.ingress_access_log.as_deref().filter(|path| !path.is_empty()).map(
                |path| {
                    if path == "-" { Destination::Stdout } else { Destination::File(path.into()) }
                },
            ),
            trusted_proxies: ranges(
                "--ingress-trusted-proxies",
                &settings.ingress_trusted_proxies,
            )?,
            proxy_protocol_from: ranges(
                "--ingress-proxy-protocol-from",
                &settings.ingress_proxy_protocol_from,
            )?,
            external_names: settings.ingress_external_names.unwrap_or(false),
            own_ports,
            handover: Handover::default(),
            drain: Drain::new(settings.ingress_drain_timeout()),
        })
    }

    /// Takes over the listening sockets of the node's previous process. They are kept open for only
    /// a few seconds.
    pub fn inherit_sockets(&mut self, data_dir: &Path) {
        let ports = self.http_port.into_iter().chain(self.https_port);
        self.handover = Handover::begin(handover::directory(data_dir), ports);
    }

    /// Leaves the sockets that this process has not served yet to the next one.
    pub fn pass_sockets_on(&self) {
        self.handover.pass_on();
    }

    pub fn options(
        &self,
        node_name: &str,
        cluster_domain: &str,
        data_dir: &Path,
    ) -> kontiki_ingress::Options {
        kontiki_ingress::Options {
            node_name: node_name.to_owned(),
            http_port: self.http_port,
            https_port: self.https_port,
            access_log: self.access_log.clone(),
            access_log_format: self.access_log_format,
            memory: self.memory,
            spool_dir: Some(data_dir.join("ingress-uploads")),
            trusted_proxies: self.trusted_proxies.clone(),
            proxy_protocol_from: self.proxy_protocol_from.clone(),
            external_names: self.external_names,
            cluster_domain: cluster_domain.to_owned(),
            own_ports: self.own_ports.clone(),
            handover: self.handover.clone(),
            drain: self.drain.clone(),
        }
    }
}

fn memory(text: &str) -> Result<u64> {
    const BYTES_MIN: u64 = 16 << 20;
    let bytes = quantity::value(text).and_then(|bytes| u64::try_from(bytes).ok());
    bytes.filter(|bytes| *bytes >= BYTES_MIN).with_context(|| {
        format!("--ingress-memory {text:?} is no size of at least 16Mi, such as 2Gi")
    })
}

/// Parses a CIDR range or a single address.
fn range(flag: &str, text: &str) -> Result<IpNet> {
    let address = || text.parse::<IpAddr>().ok().map(IpNet::from);
    text.parse()
        .ok()
        .or_else(address)
        .with_context(|| format!("{flag} {text:?} is no range of addresses like 10.0.0.0/8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_can_be_changed_and_disabled() {
        let ports = |http, https| {
            let settings = IngressSettings {
                ingress_http_port: http,
                ingress_https_port: https,
                ..IngressSettings::default()
            };
            Ingress::from_settings(&settings, Vec::new())
                .ok()
                .map(|ingress| (ingress.http_port, ingress.https_port))
        };
        assert_eq!(ports(None, None), Some((Some(80), Some(443))));
        assert_eq!(ports(Some(8080), Some(0)), Some((Some(8080), None)));
        assert_eq!(ports(Some(0), Some(0)), Some((None, None)));
        assert_eq!(ports(Some(443), None), None);
    }

    #[test]
    fn trusted_proxies_are_ranges_or_addresses() {
        let range = |text: &str| range("--ingress-trusted-proxies", text);
        assert_eq!(range("10.0.0.1").unwrap().to_string(), "10.0.0.1/32");
        let error = range("balancer").unwrap_err().to_string();
        assert!(error.starts_with("--ingress-trusted-proxies \"balancer\" is no"), "{error}");
    }
}
