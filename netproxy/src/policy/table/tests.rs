//! Transactions, and a small nftables that applies them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use expect_test::expect;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kontiki_api::Object;
use kontiki_client::ObjectKey;
use kontiki_json::{Value, json};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;
use crate::policy::PodInfo;

fn set_pod(cluster: &mut Cluster, name: &str, node: &str, address: &str, label: &str) {
    let pod = PodInfo::from_value(json!({
        "metadata": {"namespace": "x", "name": name, "labels": {"app": label}},
        "spec": {"nodeName": node, "containers": [{"ports": [{
            "name": "http", "containerPort": if label == "web" { 8080 } else { 80 },
        }]}]},
        "status": {"phase": "Running", "podIPs": [{"ip": address}]},
    }));
    cluster.set_pod(&ObjectKey::new("x", name), Some(&Arc::new(pod.unwrap())));
}

fn set_policy(cluster: &mut Cluster, name: &str, spec: Option<Value>) {
    let policy = spec.map(|spec| {
        let metadata = json!({"namespace": "x", "name": name});
        NetworkPolicy::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
    });
    cluster.set_policy(&ObjectKey::new("x", name), policy.as_ref());
}

/// The part of a transaction that does not define the frame.
fn change(table: &mut Table, cluster: &mut Cluster) -> String {
    let text = table.change(cluster);
    text.rsplit_once("jump from6\n").map_or(text.clone(), |(_, rest)| rest.trim().to_owned())
}

#[test]
fn pods_with_the_same_rules_share_a_chain() {
    let mut cluster = Cluster::new("n1");
    cluster.set_ranges(vec!["10.42.0.0/24".parse().unwrap()]);
    for (name, node, address, label) in [
        ("a", "n1", "10.42.0.2", "db"),
        ("b", "n1", "10.42.0.3", "db"),
        ("c", "n2", "10.42.1.2", "web"),
        ("d", "n1", "10.42.0.4", "other"),
    ] {
        set_pod(&mut cluster, name, node, address, label);
    }
    set_policy(
        &mut cluster,
        "db",
        Some(json!({
            "podSelector": {"matchLabels": {"app": "db"}},
            "ingress": [{
                "from": [
                    {"podSelector": {"matchLabels": {"app": "web"}}},
                    {"ipBlock": {"cidr": "192.0.2.0/24", "except": ["192.0.2.0/25"]}},
                ],
                "ports": [{"port": "http"}, {"port": 5000, "endPort": 5010, "protocol": "UDP"}],
            }],
        })),
    );
    let mut table = Table::new();
    expect![[r#"
        add set inet kontiki-policies pods4-1 { type ipv4_addr; }
        add set inet kontiki-policies blocks4-2 { type ipv4_addr; flags interval; elements = { 192.0.2.128-192.0.2.255 }; }
        add chain inet kontiki-policies to4-1
        add rule inet kontiki-policies to4-1 ip saddr @pods4-1 tcp dport { 80 } return
        add rule inet kontiki-policies to4-1 ip saddr @pods4-1 udp dport { 5000-5010 } return
        add rule inet kontiki-policies to4-1 ip saddr @blocks4-2 tcp dport { 80 } return
        add rule inet kontiki-policies to4-1 ip saddr @blocks4-2 udp dport { 5000-5010 } return
        add rule inet kontiki-policies to4-1 goto denied

        add chain inet kontiki-policies to4-2
        add rule inet kontiki-policies to4-2 goto denied

        add element inet kontiki-policies from4 { 10.42.0.2 : return, 10.42.0.3 : return, 10.42.0.4 : return }
        add element inet kontiki-policies pods4-1 { 10.42.1.2 }
        add element inet kontiki-policies proxy4 { 10.42.0.2 : goto to4-2, 10.42.0.3 : goto to4-2, 10.42.0.4 : return }
        add element inet kontiki-policies self4 { 10.42.0.2 . 10.42.0.2, 10.42.0.3 . 10.42.0.3, 10.42.0.4 . 10.42.0.4 }
        add element inet kontiki-policies to4 { 10.42.0.2 : goto to4-1, 10.42.0.3 : goto to4-1, 10.42.0.4 : return }"#]]
    .assert_eq(&change(&mut table, &mut cluster));

    set_pod(&mut cluster, "e", "n2", "10.42.1.3", "web");
    expect![[r#"
        add element inet kontiki-policies pods4-1 { 10.42.1.3 }
    "#]]
    .assert_eq(&change(&mut table, &mut cluster));

    set_policy(&mut cluster, "db", None);
    expect![[r#"
        delete element inet kontiki-policies proxy4 { 10.42.0.2, 10.42.0.3 }
        delete element inet kontiki-policies to4 { 10.42.0.2, 10.42.0.3 }
        add element inet kontiki-policies proxy4 { 10.42.0.2 : return, 10.42.0.3 : return }
        add element inet kontiki-policies to4 { 10.42.0.2 : return, 10.42.0.3 : return }
        flush chain inet kontiki-policies to4-1
        delete set inet kontiki-policies pods4-1
        delete set inet kontiki-policies blocks4-2
        flush chain inet kontiki-policies to4-2
    "#]]
    .assert_eq(&change(&mut table, &mut cluster));
    assert_eq!(table.delete_empty_chains(), "");
    let deleted = ["to4-1", "to4-2"].map(|chain| format!("delete chain {TABLE} {chain}\n"));
    assert_eq!(table.delete_empty_chains(), deleted.concat());
    assert_eq!(change(&mut table, &mut cluster), "");
}

#[test]
fn addresses_that_the_kubelet_knows_outlive_older_reports() {
    let mut cluster = Cluster::new("n1");
    let key = ObjectKey::new("x", "a");
    let report = |phase: &str, addresses: Value| {
        let status = json!({"phase": phase, "podIPs": addresses});
        let object = json!({"metadata": {}, "spec": {"nodeName": "n1"}, "status": status});
        Arc::new(PodInfo::from_value(object).unwrap())
    };
    let pending = report("Pending", Value::Null);
    let address: IpAddr = [10, 42, 0, 2].into();
    cluster.set_pod(&key, Some(&pending));
    cluster.assign(&key, &pending, &[address]);
    assert_eq!(cluster.local_addresses(), [address].into());
    let older = report("Running", json!([{"ip": "10.42.0.9"}]));
    for (pod, expected) in [
        (Some(pending.clone()), vec![address]),
        (Some(older.clone()), vec![address]),
        (Some(report("Succeeded", Value::Null)), vec![]),
        (Some(older), vec![[10, 42, 0, 9].into()]),
        (None, vec![]),
    ] {
        cluster.set_pod(&key, pod.as_ref());
        let addresses: Vec<IpAddr> = cluster.local_addresses().into_iter().collect();
        assert_eq!(addresses, expected, "{pod:?}");
    }
}

/// The sets and chains that transactions result in.
#[derive(Default)]
struct Kernel {
    sets: BTreeMap<String, BTreeMap<String, String>>,
    chains: BTreeMap<String, Vec<String>>,
}

impl Kernel {
    /// Applies a transaction. Panics where nftables would refuse it.
    fn apply(&mut self, text: &str) {
        for line in text.lines().filter(|line| !line.is_empty()) {
            let line = line.replace(&format!("{TABLE} "), "");
            let (command, rest) = line.split_once(' ').unwrap();
            let (kind, rest) = rest.split_once(' ').unwrap();
            let (name, content) = rest.split_once(' ').unwrap_or((rest, ""));
            match (command, kind) {
                ("add" | "delete", "table") => *self = Kernel::default(),
                ("add", "set" | "map") => {
                    let (_, elements) = content.split_once("elements").unwrap_or_default();
                    let set = BTreeMap::from([("of".to_owned(), elements.to_owned())]);
                    assert!(self.sets.insert(name.to_owned(), set).is_none(), "{line}");
                }
                ("add", "chain") => {
                    assert!(self.chains.insert(name.to_owned(), Vec::new()).is_none(), "{line}");
                }
                ("add", "rule") => self.chains.get_mut(name).unwrap().push(content.to_owned()),
                (_, "element") => self.change_elements(command, name, content),
                ("flush", "chain") => self.chains.get_mut(name).unwrap().clear(),
                ("delete", "set") => {
                    let is_used = |rule: &String| rule.contains(&format!("@{name} "));
                    assert!(!self.chains.values().flatten().any(is_used), "{line}");
                    assert!(self.sets.remove(name).is_some(), "{line}");
                }
                ("delete", "chain") => {
                    let goto = format!("goto {name}");
                    let is_used = self.sets.values().flat_map(BTreeMap::values).any(|v| *v == goto);
                    assert!(!is_used && self.chains.remove(name).unwrap().is_empty(), "{line}");
                }
                _ => panic!("{line}"),
            }
        }
    }

    fn change_elements(&mut self, command: &str, set: &str, elements: &str) {
        let set = self.sets.get_mut(set).unwrap();
        for element in elements.trim_matches(['{', '}', ' ']).split(", ") {
            let (key, value) = element.split_once(" : ").unwrap_or((element, ""));
            let known = match command {
                "add" => set.insert(key.to_owned(), value.to_owned()),
                _ => set.remove(key),
            };
            assert_eq!(known.is_some(), command == "delete", "{command} {element}");
        }
    }

    /// The rules of each pod, with the content of sets instead of their names.
    fn meaning(&self) -> BTreeMap<String, BTreeSet<String>> {
        let spell = |rule: &String| {
            let words = rule.split(' ').map(|word| match word.strip_prefix('@') {
                Some(set) => format!("{:?}", self.sets[set]),
                None => word.to_owned(),
            });
            words.collect::<Vec<_>>().join(" ")
        };
        let maps = ["to", "from", "proxy", "self", "local"];
        let maps = maps.map(|name| [format!("{name}4"), format!("{name}6")]).concat();
        let entries = maps.iter().flat_map(|map| self.sets[map].iter().map(move |e| (map, e)));
        let meaning = entries.map(|(map, (address, verdict))| {
            let rules = match verdict.strip_prefix("goto ") {
                Some(chain) => self.chains[chain].iter().map(spell).collect(),
                None => BTreeSet::from([verdict.clone()]),
            };
            (format!("{map} {address}"), rules)
        });
        meaning.collect()
    }
}

/// A random change of a small cluster.
fn mutate(cluster: &mut Cluster, random: &mut StdRng) {
    let labels = ["db", "web", "other"];
    let mut label = || labels[random.random_range(0..3)];
    let (own, peer) = (label(), label());
    let number = random.random_range(0..6);
    let name = format!("p{number}");
    match random.random_range(0..7) {
        0 => cluster.set_pod(&ObjectKey::new("x", name), None),
        // Addresses are sometimes used again while the old pod still exists.
        1 | 2 => {
            let (node, last) = (random.random_range(1..3), random.random_range(2..7));
            let address =
                if last % 2 == 0 { format!("10.42.0.{last}") } else { format!("fd42::{last}") };
            set_pod(cluster, &name, &format!("n{node}"), &address, own);
        }
        3 => set_policy(cluster, &name, None),
        4 => {
            let metadata = BTreeMap::from([("team".to_owned(), own.to_owned())]);
            cluster.set_namespace("x", (own != peer).then_some(&metadata));
        }
        5 => cluster.set_node_addresses(vec![[10, 42, 0, 1 + 2 * number].into()]),
        _ => {
            let peers = match number {
                0 => json!([]),
                1 => json!([{"namespaceSelector": {"matchLabels": {"team": peer}}}]),
                2 => {
                    json!([{"ipBlock": {"cidr": "10.42.0.0/29"}}, {"ipBlock": {"cidr": "fd42::/126"}}])
                }
                _ => json!([{"podSelector": {"matchLabels": {"app": peer}}}]),
            };
            let ports = if own == "web" { json!([{"port": "http"}]) } else { Value::Null };
            let spec = json!({
                "podSelector": {"matchLabels": {"app": own}},
                "ingress": [{"from": peers, "ports": ports}], "egress": [{"to": peers, "ports": ports}],
            });
            set_policy(cluster, &name, Some(spec));
        }
    }
}

#[test]
fn small_transactions_lead_to_the_same_rules_as_a_new_table() {
    for seed in 0..20 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut cluster = Cluster::new("n1");
        cluster.set_ranges(vec!["10.42.0.0/30".parse().unwrap()]);
        let (mut table, mut kernel) = (Table::new(), Kernel::default());
        for step in 0..40 {
            for _ in 0..random.random_range(1..4) {
                mutate(&mut cluster, &mut random);
            }
            kernel.apply(&table.change(&mut cluster));
            if random.random_range(0..4) == 0 {
                kernel.apply(&table.delete_empty_chains());
            }
            let mut fresh = Kernel::default();
            fresh.apply(&Table::new().change(&mut cluster));
            assert_eq!(kernel.meaning(), fresh.meaning(), "seed {seed}, step {step}");
            let unused = kernel.chains.values().filter(|rules| rules.is_empty()).count();
            assert_eq!(kernel.sets.len(), fresh.sets.len(), "seed {seed}, step {step}");
            assert_eq!(
                kernel.chains.len() - unused,
                fresh.chains.len(),
                "seed {seed}, step {step}"
            );
        }
    }
}
