//! Checks that the settings' defaults equal the components' own defaults, so that component tests
//! run with the values that users get.

use kontiki_access::authn::oidc;
use kontiki_apiserver::{FrontProxy, Secrets};
use kontiki_base::tls::{Identity, Roots};
use kontiki_netproxy::pod_network;

use crate::{
    AgentSettings, PortRange, Server, ServerSettings,
    access::AccessSettings,
    table::{self, Table},
};

/// Parses server settings. `/dev/null` keeps the test machine's `registries.yaml` from being read.
fn server(yaml: &str) -> Server {
    let yaml = format!("node-name: a\nprivate-registry: /dev/null\n{yaml}");
    Server::from_settings(serde_saphyr::from_str(&yaml).unwrap()).unwrap()
}

fn identity() -> Identity {
    Identity { chain_pem: String::new(), key_pem: String::new() }
}

fn roots() -> Roots {
    Roots { pem: String::new() }
}

#[test]
fn every_default_parses() {
    fn check(table: &Table) {
        table.includes.iter().for_each(check);
        for row in table.rows {
            let help = row.help_lines.concat();
            assert!(!help.contains("[default"), "--{}: the default is a column", row.flag);
            if let Some(Err(error)) = row.default.map(|text| table::parse(row.configure, text)) {
                panic!("--{}: {error}", row.flag);
            }
        }
    }
    check(&ServerSettings::TABLE);
    check(&AgentSettings::TABLE);
}

#[test]
fn empty_ranges_and_authorizers_are_the_defaults() {
    let empty = server("cluster-cidr: []\nservice-cidr: []\nauthorization-mode: []");
    let default = server("");
    assert_eq!(empty.cluster, default.cluster);
    assert_eq!(format!("{:?}", empty.authorization), format!("{:?}", default.authorization));
}

#[test]
fn the_kubelet_has_the_same_defaults() {
    // The setting has a default PID limit and the kubelet's options have none, so the limit is
    // turned off.
    let common = server("pod-max-pids: -1").common;
    let own = kontiki_kubelet::Options::new("a", Vec::new(), "/data".into(), identity(), roots());
    let mut applied = own.clone();
    common.worker.apply(&mut applied);
    common.eviction.apply(&mut applied);
    common.resources.apply(&mut applied);
    // Test kubelets share a machine, so the kubelet's defaults omit host-wide directories.
    assert!(applied.containerd.drop_in_dir.take().is_some());
    assert!(std::mem::take(&mut applied.containerd.standard_netns_dir));
    // Test kubelets must not change the machine's logind settings either.
    assert!(!std::mem::take(&mut applied.shutdown.periods).total().is_zero());
    assert_eq!(format!("{applied:?}"), format!("{own:?}"));
    assert_eq!(common.kubelet_port, own.listen.port());
    assert_eq!(common.node_status_update_frequency, own.status_update_interval);
    assert_eq!(common.pod_logs_dir, own.pod_log_dir);
    assert_eq!(common.cgroup_root, own.cgroup_root);
}

pub(crate) fn api_options() -> kontiki_apiserver::Options {
    let secrets = Secrets {
        service_account_key: String::new(),
        cluster_roots: roots(),
        kubelet_client: identity().into(),
        front_proxy: FrontProxy { client: identity().into(), roots: roots() },
    };
    kontiki_apiserver::Options::new("a", [127, 0, 0, 1].into(), secrets)
}

#[test]
fn the_api_server_has_the_same_defaults() {
    let server = server("");
    let own = api_options();
    let mut applied = own.clone();
    server.access.apply(&mut applied).unwrap();
    server.authorization.apply(&mut applied).unwrap();
    server.admission.apply(&mut applied).unwrap();
    server.audit.apply(&mut applied).unwrap();
    assert_eq!(applied.anonymous_auth, own.anonymous_auth);
    assert_eq!(applied.authorization_modes, own.authorization_modes);
    let cores = std::thread::available_parallelism().unwrap().get().min(8);
    assert_eq!(applied.max_inflight, own.max_inflight * cores / 4);
    assert_eq!(applied.max_mutating_inflight, own.max_mutating_inflight * cores / 4);
    assert_eq!(applied.priority_and_fairness, own.priority_and_fairness);
    assert_eq!(server.api_port, own.advertise_port);
    assert_eq!(server.not_ready_toleration, own.default_not_ready_toleration);
    assert_eq!(server.unreachable_toleration, own.default_unreachable_toleration);
    assert_eq!(server.cluster.service_cidr, own.service_cidrs);
    let PortRange { first, last } = server.cluster.service_node_port_range;
    assert_eq!(first..=last, own.node_ports);
    let times = |of: &kontiki_apiserver::Options| {
        [of.event_ttl, of.request_timeout, of.min_request_timeout].map(|time| time.as_secs())
    };
    server.timeouts.apply(&mut applied);
    assert_eq!(times(&applied), times(&own));
    self::server("event-ttl: 2h\nrequest-timeout: 5s\nmin-request-timeout: 7")
        .timeouts
        .apply(&mut applied);
    assert_eq!(times(&applied), [7200, 5, 7]);
}

#[test]
fn profile_is_below_the_settings_of_the_user() {
    let keys = |yaml: &str| {
        let given: ServerSettings = serde_saphyr::from_str(yaml).unwrap();
        kontiki_json::to_value(crate::profile::below_server(given).unwrap()).unwrap()
    };
    assert_eq!(keys("{}").to_string(), "{}");
    let merged = keys("{profile: cis, data-dir: /d, audit-log-maxage: 7, seccomp-default: false}");
    let names = ["audit-log-path", "audit-log-maxage", "audit-log-maxbackup", "seccomp-default"];
    assert_eq!(
        names.map(|key| merged[key].to_string()),
        ["\"/d/cis-audit/audit.log\"", "7", "10", "false"]
    );
}

#[test]
fn oidc_has_the_same_defaults() {
    let settings = AccessSettings::default();
    let own = oidc::Flags {
        issuer_url: Some("https://issuer.example".to_owned()),
        client_id: Some("a".to_owned()),
        ..oidc::Flags::default()
    };
    let applied = oidc::Flags {
        username_claim: Some(settings.oidc_username_claim()),
        signing_algs: settings.oidc_signing_algs(),
        ..own.clone()
    };
    assert_eq!(format!("{:?}", applied.check().unwrap()), format!("{:?}", own.check().unwrap()));
}

#[test]
fn the_controllers_have_the_same_defaults() {
    let server = server("");
    let own = kontiki_controllers::Options::default();
    assert_eq!(format!("{:?}", server.autoscaler), format!("{:?}", own.autoscaler));
    assert_eq!(server.controllers, own.controllers);
    assert_eq!(server.node_monitor_period, own.node_monitor_period);
    assert_eq!(server.node_monitor_grace_period, own.node_monitor_grace_period);
    assert_eq!(server.signing_duration, own.signing_duration);
    assert_eq!(server.cluster.cluster_cidr, own.cluster_cidrs);
    assert_eq!(server.cluster.service_cidr, own.service_cluster_ip_ranges);
}

#[test]
fn the_store_has_the_same_timing() {
    let server = server("");
    let own = kontiki_raft::Timing::default();
    assert_eq!(server.heartbeat_interval, own.heartbeat);
    assert_eq!(server.election_timeout, own.election_min);
}

#[test]
fn the_network_has_the_same_defaults() {
    let server = server("");
    assert_eq!(server.api_port, kontiki_kubeconfig::API_PORT);
    assert_eq!(server.cluster.service_node_port_range, PortRange::default());
    assert_eq!(server.cluster.pod_network, pod_network::Mode::default());
}
