use std::path::PathBuf;

use super::*;

fn server(yaml: &str) -> Result<Server> {
    let settings: ServerSettings = serde_saphyr::from_str(yaml)?;
    Server::from_settings(settings)
}

#[test]
fn defaults_are_those_of_a_server_with_a_worker() {
    let server = server("node-name: a").unwrap();
    assert_eq!(server.api_listen().to_string(), "[::]:6443");
    assert_eq!(server.cluster.cluster_dns, ["10.43.0.10".parse::<IpAddr>().unwrap()]);
    assert_eq!(server.node_monitor_grace_period, Duration::from_secs(50));
    assert!(server.with_agent);
}

#[test]
fn the_example_for_production_is_valid_and_backs_up_volumes_to_s3() {
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/config.yaml");
    let checklist = include_str!("../../../../docs/install/checklist.md");
    assert!(checklist.contains(&std::fs::read_to_string(example).unwrap()));
    let flags: ServerSettings = serde_saphyr::from_str("node-name: a").unwrap();
    let (settings, warnings) =
        crate::read_layers_with_warnings(Some(example.as_ref()), &flags).unwrap();
    assert_eq!(warnings, [""; 0]);
    let backups = Server::from_settings(settings).unwrap().backups;
    assert!(backups.has_volumes());
    assert!(matches!(backups.schedule.unwrap().location, crate::backups::Location::S3(_)));
}

#[test]
fn times_that_are_set_limit_early_eviction() {
    let early = |line: &str| {
        let server = server(&format!("node-name: a\n{line}")).unwrap();
        server.early_eviction.map(|early| early.grace_period)
    };
    assert_eq!(early(""), Some(None));
    assert_eq!(early("node-monitor-grace-period: 50s"), Some(Some(Duration::from_secs(50))));
    assert_eq!(early("default-unreachable-toleration-seconds: 300"), None);
}

#[test]
fn file_keys_are_the_names_of_the_flags() {
    let server = server(
            "data-dir: /tmp/x\nbind-address: 127.0.0.1\napi-port: 16443\nno-agent: true\n\
             node-name: s1\nnode-monitor-grace-period: 2s\ncluster-signing-duration: 30d\nservice-node-port-range: 31000-31999\n\
             horizontal-pod-autoscaler-sync-period: 5s\nhorizontal-pod-autoscaler-tolerance: 0.05\n",
        )
        .unwrap();
    assert_eq!(server.common.data_dir, PathBuf::from("/tmp/x"));
    assert_eq!(server.api_listen().to_string(), "127.0.0.1:16443");
    assert_eq!(server.advertised(&server.cluster).unwrap().to_string(), "127.0.0.1");
    assert_eq!(server.node_monitor_grace_period, Duration::from_secs(2));
    assert_eq!(server.signing_duration, Duration::from_secs(30 * 24 * 3600));
    let autoscaler = (server.autoscaler.sync_period.as_secs(), server.autoscaler.tolerance);
    assert_eq!(autoscaler, (5, 0.05));
    assert!(!server.with_agent);
}

#[test]
fn invalid_settings_are_refused_with_their_value() {
    let cases = [
        ("api-port: 2380", "--api-port 2380, --store-port 2379 and --peer-port 2380 must differ"),
        ("node-name: Big_Name", "--node-name \"Big_Name\" is no valid node name"),
        ("cluster-cidr: [10.43.0.0/24]", "--cluster-cidr 10.43.0.0/24 and --service-cidr"),
        ("cluster-dns: [10.44.0.10]", "--cluster-dns 10.44.0.10 is not within --service-cidr"),
        ("cluster-cidr: [10.1.0.0/16, 10.2.0.0/16]", "--cluster-cidr has two ranges of IPv4"),
        ("authorization-mode: [ABAC]", "authorization-mode \"ABAC\" is not a valid mode"),
        ("audit-log-path: x", "--audit-policy-file and --audit-log-path go together"),
        ("controllers: ['*', -deploy]", "--controllers \"-deploy\" is not in the list"),
        (
            "horizontal-pod-autoscaler-tolerance: 1.5",
            "--horizontal-pod-autoscaler-tolerance 1.5 must be",
        ),
        (
            "load-balancer-pool: [10.0.0.9-10.0.0.1]",
            "--load-balancer-pool \"10.0.0.9-10.0.0.1\" is not a CIDR",
        ),
        (
            "load-balancer-pool: [10.42.7.0/24]",
            "--load-balancer-pool 10.42.7.0/24 and --cluster-cidr 10.42.0.0/16 overlap",
        ),
        (
            "load-balancer-pool: [127.0.0.1]",
            "--load-balancer-pool 127.0.0.1 has addresses of 127.0.0.0/8",
        ),
        ("vip: 10.43.0.7", "--vip 10.43.0.7 and --service-cidr 10.43.0.0/16 overlap"),
        (
            "vip: 10.0.0.7\nload-balancer-pool: [10.0.0.0/24]",
            "--vip 10.0.0.7 is also in --load-balancer-pool 10.0.0.0/24",
        ),
        (
            "disable: [proxy]\nload-balancer-pool: [192.0.2.0/28]",
            "--load-balancer-pool needs the built-in proxy",
        ),
        ("witness: true\nstore-only: true", "--witness and --store-only exclude each other"),
        ("acme-ca-file: ca.pem", "--acme-ca-file goes with --acme"),
        ("acme: letsencrypt\ndisable: [ingress]", "--acme needs the built-in Ingress"),
        ("request-timeout: 0", "--request-timeout 0ns must be between 1s and 366d"),
        ("event-ttl: 400d", "--event-ttl 34560000s must be between"),
        ("disable: [kubelet]", "--disable \"kubelet\" is unknown"),
        ("election-timeout: 60ms", "--election-timeout 60ms must be at least twice"),
    ];
    for (yaml, expected) in cases {
        let yaml = if yaml.starts_with("node-name") {
            yaml.to_owned()
        } else {
            format!("node-name: a\n{yaml}")
        };
        let error = server(&yaml).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{yaml}: {error}");
    }
}

#[test]
fn ingress_knows_the_ports_that_routes_must_not_reach() {
    let server = server("node-name: a\napi-port: 1\nkubelet-port: 2\njoin: '[fd00::1]:3'").unwrap();
    let options = server.common.ingress.options("a", "cluster.local", std::path::Path::new(""));
    assert_eq!(options.own_ports, [1, 2379, 2380, 2, 3]);
}

#[test]
fn unknown_key_is_reported() {
    let error = server("no-agents: true").unwrap_err().to_string();
    assert!(error.contains("no-agents"), "{error}");
}
