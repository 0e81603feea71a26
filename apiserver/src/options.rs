//! Settings of an API server.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
    sync::Arc,
    time::Duration,
};

use ipnet::IpNet;
use kontiki_access::{
    audit,
    authn::{self, oidc, static_token::StaticTokens},
    authz::{self, Mode},
};
pub use kontiki_access::{authn::service_account, serving};
use kontiki_base::tls::{Credentials, Roots};

/// Settings of an API server.
#[derive(Clone)]
pub struct Options {
    /// Name of this server, unique among the control nodes.
    pub name: String,
    /// Prefix of all keys in the store.
    pub prefix: String,
    /// Ranges of Service addresses, at most one per family, the primary first.
    pub service_cidrs: Vec<IpNet>,
    /// Whether the built-in DNS is enabled, so that its settings are checked.
    pub has_dns: bool,
    /// The addresses to which pods send their queries, whoever answers there.
    pub dns_addresses: Vec<IpAddr>,
    /// Whether the built-in Ingress is enabled, and so gets an IngressClass.
    pub has_ingress: bool,
    /// Whether local volumes are enabled, and so get a StorageClass.
    pub has_local_volumes: bool,
    pub node_ports: RangeInclusive<u16>,
    /// Address under which this server is reached, for the `kubernetes` Service.
    pub advertise_address: IpAddr,
    /// Port under which this server is reached there.
    pub advertise_port: u16,
    /// DNS domain of the cluster.
    pub cluster_domain: String,
    /// Private key, PKCS#8 PEM, that signs service account tokens.
    pub service_account_key: String,
    /// The cluster's own issuer of service account tokens, and their audience.
    pub service_account_issuer: String,
    /// Other issuers, audiences and keys, from [`service_account::Flags::load`].
    pub service_accounts: service_account::Settings,
    /// The TLS settings of the API port, including additional client CAs.
    pub tls: serving::Settings,
    /// The cluster's CA, for the `kube-root-ca.crt` ConfigMaps and for kubelets.
    pub cluster_roots: Roots,
    /// The client credentials that this server presents to kubelets.
    pub kubelet_client: Credentials,
    /// The client identity that this server presents to aggregated API servers.
    pub front_proxy: FrontProxy,
    /// Where this server reaches Services, by `NAMESPACE/NAME`, if not at their endpoints.
    pub service_addresses: BTreeMap<String, SocketAddr>,
    /// Whether this machine is a worker too, and so has routes to all pods.
    pub is_worker: bool,
    /// How long pods tolerate a not-ready node, unless they have their own toleration.
    pub default_not_ready_toleration: Duration,
    /// How long pods tolerate an unreachable node, unless they have their own toleration.
    pub default_unreachable_toleration: Duration,
    /// The authorizers, in order.
    pub authorization_modes: Vec<Mode>,
    /// The config file that defines the authorizers. It is reloaded when it changes.
    pub authorization_file: Option<authz::config::File>,
    /// Whether requests without credentials are served at all.
    pub anonymous_auth: bool,
    /// Users by fixed tokens.
    pub static_tokens: StaticTokens,
    /// The OpenID Connect issuer whose tokens are trusted.
    pub oidc: Option<oidc::Settings>,
    /// The authentication config file. It replaces `oidc`, and may replace `anonymous_auth`.
    pub authentication_config: Option<authn::config::Config>,
    pub token_webhook: Option<authn::webhook::Settings>,
    pub audit: Option<audit::Options>,
    /// Admission plugins to enable in addition to the default ones.
    pub enable_admission_plugins: Vec<String>,
    /// Default admission plugins to disable.
    pub disable_admission_plugins: Vec<String>,
    /// Settings of admission plugins.
    pub admission: Arc<kontiki_admission::Configuration>,
    /// How long Events live.
    pub event_ttl: Duration,
    /// Longest duration of an ordinary request.
    pub request_timeout: Duration,
    /// The minimum duration of a watch that sets no timeout. The maximum is twice as long.
    pub min_request_timeout: Duration,
    /// How often watches get a bookmark.
    pub bookmark_interval: Duration,
    /// Interval of compactions, and how much history they keep.
    pub compaction_interval: Duration,
    /// Whether API Priority and Fairness is enabled. If so, `max_mutating_inflight` and
    /// `max_inflight` add up to one limit. Otherwise they apply separately.
    pub priority_and_fairness: bool,
    /// The maximum number of concurrent mutating requests.
    pub max_mutating_inflight: usize,
    /// The maximum number of concurrent read-only requests.
    pub max_inflight: usize,
    pub switches: kontiki_features::Switches,
    /// The flags and values that `/flagz` shows. They must not include secrets.
    pub shown_flags: BTreeMap<String, String>,
}

impl Options {
    /// The defaults: upstream's where it has some.
    pub fn new(name: &str, advertise_address: IpAddr, secrets: Secrets) -> Options {
        Options {
            name: name.to_owned(),
            prefix: crate::storage::DEFAULT_PREFIX.to_owned(),
            has_dns: true,
            dns_addresses: vec![[10, 43, 0, 10].into()],
            has_ingress: true,
            has_local_volumes: true,
            service_cidrs: vec!["10.43.0.0/16".parse().expect("a range")],
            node_ports: 30000..=32767,
            advertise_address,
            advertise_port: 6443,
            cluster_domain: "cluster.local".to_owned(),
            service_account_key: secrets.service_account_key,
            service_account_issuer: "https://kubernetes.default.svc.cluster.local".to_owned(),
            service_accounts: service_account::Settings::default(),
            tls: serving::Settings::default(),
            cluster_roots: secrets.cluster_roots,
            kubelet_client: secrets.kubelet_client,
            front_proxy: secrets.front_proxy,
            service_addresses: BTreeMap::new(),
            is_worker: false,
            default_not_ready_toleration: Duration::from_secs(300),
            default_unreachable_toleration: Duration::from_secs(300),
            authorization_modes: Mode::DEFAULT.to_vec(),
            authorization_file: None,
            anonymous_auth: true,
            static_tokens: StaticTokens::default(),
            oidc: None,
            authentication_config: None,
            token_webhook: None,
            audit: None,
            enable_admission_plugins: Vec::new(),
            disable_admission_plugins: Vec::new(),
            admission: Arc::default(),
            event_ttl: Duration::from_secs(3600),
            request_timeout: Duration::from_secs(60),
            min_request_timeout: Duration::from_secs(1800),
            bookmark_interval: Duration::from_secs(60),
            compaction_interval: Duration::from_secs(300),
            priority_and_fairness: true,
            max_mutating_inflight: 200,
            max_inflight: 400,
            switches: kontiki_features::Switches::default(),
            shown_flags: BTreeMap::new(),
        }
    }
}

/// Keys and certificates, which have no defaults.
#[derive(Clone)]
pub struct Secrets {
    /// Private key, PKCS#8 PEM, that signs service account tokens.
    pub service_account_key: String,
    pub cluster_roots: Roots,
    /// The client credentials that this server presents to kubelets.
    pub kubelet_client: Credentials,
    /// The client identity that this server presents to aggregated API servers.
    pub front_proxy: FrontProxy,
}

/// The client identity for requests to aggregated API servers, which trust the user headers that
/// this client sends.
#[derive(Clone)]
pub struct FrontProxy {
    pub client: Credentials,
    /// The CA that has issued it, and no other certificates.
    pub roots: Roots,
}

impl FrontProxy {
    /// The common name of the certificate.
    pub const NAME: &str = "front-proxy-client";
}
