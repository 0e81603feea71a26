use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::networking::v1::NetworkPolicy;
use kontiki_api::Object;
use kontiki_client::ObjectKey;
use kontiki_feed::{
    EndpointSlice, Objects, SetChange,
    wire::{Element, Kind, SetId, Subscription},
};
use kontiki_json::{Value, json};
use kontiki_netproxy::policy::{PeerSet, PodInfo};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::{hub::Hub, log::Log, peers::Pods};

/// A simulated store, and the hubs that follow it. The kind `None` stands for pods.
#[derive(Default)]
struct World {
    revision: u64,
    objects: BTreeMap<(Option<Kind>, ObjectKey), (Value, u64)>,
    hubs: Vec<Hub>,
}

impl World {
    fn new() -> World {
        let mut world = World { revision: 1, ..World::default() };
        world.hubs = vec![world.start(), world.start()];
        world
    }

    fn start(&self) -> Hub {
        let mut hub = Hub::default();
        let mut pods = Pods::default();
        hub.log = Log::after(self.revision);
        hub.revision = self.revision;
        for ((kind, key), (object, written)) in &self.objects {
            match kind {
                Some(kind) => hub.set(*kind, key.clone(), Some(&object.to_vec()), self.revision),
                None => pods.add(&key.to_string(), &PodInfo::read(object).unwrap(), *written),
            }
        }
        hub.peers.set_pods(Some((pods, self.revision)));
        hub
    }

    fn write(
        &mut self,
        kind: Option<Kind>,
        namespace: &str,
        name: &str,
        mut object: Option<Value>,
    ) {
        self.revision += 1;
        let key = ObjectKey::new(namespace, name);
        let revision = self.revision;
        self.objects.remove(&(kind, key.clone()));
        if let Some(object) = &mut object {
            for (field, text) in [
                ("namespace", namespace),
                ("name", name),
                ("resourceVersion", &revision.to_string()),
            ] {
                object["metadata"][field] = text.into();
            }
            self.objects.insert((kind, key.clone()), (object.clone(), revision));
        }
        for hub in &mut self.hubs {
            match kind {
                Some(kind) => hub.set(
                    kind,
                    key.clone(),
                    object.as_ref().map(Value::to_vec).as_deref(),
                    revision,
                ),
                None => {
                    let pod = object.as_ref().map(|pod| PodInfo::read(pod).unwrap());
                    hub.peers.set_pod(&key.to_string(), pod.as_ref(), revision, &mut hub.log);
                }
            }
            hub.revision = revision;
        }
    }

    fn all<T: Object>(&self, kind: Kind) -> Vec<T> {
        self.objects
            .iter()
            .filter(|((of, _), _)| *of == Some(kind))
            .map(|(_, (object, _))| T::read(object).unwrap())
            .collect()
    }

    fn sets(&self) -> BTreeSet<SetId> {
        self.all::<NetworkPolicy>(Kind::NetworkPolicy)
            .iter()
            .flat_map(PeerSet::needed_by)
            .map(|members| members.id())
            .collect()
    }
}

#[derive(Default)]
struct Node {
    subscription: Subscription,
    objects: Objects,
    sets: BTreeMap<SetId, BTreeSet<Element>>,
    full_states: usize,
}

impl Node {
    /// Applies the hub's frames, and returns their records.
    fn follow(&mut self, hub: &Hub, wanted: &BTreeSet<SetId>) -> String {
        self.sets.retain(|id, _| wanted.contains(id));
        self.subscription.known.retain(|id| wanted.contains(id));
        self.subscription.missing = wanted - &self.subscription.known;
        let mut text = String::new();
        loop {
            let frame = hub.frame(&mut self.subscription);
            let records = [frame.shared.concat(), frame.records].concat();
            assert_eq!(records.len(), frame.header.bytes);
            self.full_states += usize::from(frame.header.is_full_state);
            self.objects
                .apply(&frame.header, &records, "own", |id, change| {
                    let set = self.sets.entry(id).or_default();
                    match change {
                        SetChange::Whole(all) => *set = all.into_iter().collect(),
                        SetChange::At(address, some) => {
                            set.retain(|(at, _)| *at != address);
                            set.extend(some);
                        }
                        SetChange::Dropped => unreachable!(),
                    }
                })
                .unwrap();
            text += str::from_utf8(&records).unwrap();
            if !frame.has_more {
                return text;
            }
        }
    }
}

fn slice(hosts: impl Iterator<Item = u32>) -> Value {
    let endpoints = hosts.map(|host| json!({"addresses": [format!("10.0.0.{host}")], "nodeName": "n", "targetRef": {"uid": "u"}}));
    json!({"addressType": "IPv4", "endpoints": Vec::from_iter(endpoints)})
}

fn pod(app: &str, host: u32) -> Value {
    let spec = json!({"containers": [{"ports": [{"name": app, "containerPort": 80}]}]});
    json!({"metadata": {"labels": {"app": app}}, "spec": spec, "status": {"podIP": format!("10.0.0.{host}")}})
}

fn policy(selector: &str, app: &str) -> Value {
    json!({"spec": {"ingress": [{"from": [{selector: {"matchLabels": {"app": app}}}]}]}})
}

fn change(world: &mut World, random: &mut StdRng) {
    let [namespace, name, app] = [(); 3].map(|()| ["a", "b", "c"][random.random_range(0..3)]);
    let (kind, namespace, object) = match random.random_range(0..10) {
        0 => (Some(Kind::Namespace), "", json!({"metadata": {"labels": {"app": app}}})),
        1 => (Some(Kind::NetworkPolicy), namespace, policy("podSelector", app)),
        2 => (Some(Kind::NetworkPolicy), namespace, policy("namespaceSelector", app)),
        3 => (
            Some(Kind::NetworkPolicy),
            namespace,
            json!({"spec": {"egress": [{"ports": [{"port": app}]}]}}),
        ),
        4 | 5 => {
            (Some(Kind::EndpointSlice), namespace, slice((0..4).map(|_| random.random_range(0..6))))
        }
        _ => (None, namespace, pod(app, random.random_range(0..6))),
    };
    world.write(kind, namespace, name, random.random_bool(0.8).then_some(object));
}

#[test]
fn a_node_that_changes_servers_has_what_a_new_one_gets_from_a_new_server() {
    for seed in 0..10 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut world = World::new();
        let mut node = Node::default();
        let has_restarts = seed % 2 == 0;
        for _ in 0..50 {
            (0..random.random_range(0..8)).for_each(|_| change(&mut world, &mut random));
            if has_restarts && random.random_bool(0.2) {
                world.hubs[1] = world.start();
            }
            let wanted = world.sets().into_iter().filter(|_| random.random_bool(0.9)).collect();
            node.follow(&world.hubs[random.random_range(0..2)], &wanted);
            let mut new = Node::default();
            new.follow(&world.start(), &wanted);
            assert_eq!(node.sets, new.sets, "seed {seed}");
            assert_eq!(node.sets.len(), wanted.len());
            assert_eq!(node.objects.policies.list(), new.objects.policies.list());
            let slices = world.all::<EndpointSlice>(Kind::EndpointSlice);
            assert!(
                node.objects.slices.list().iter().map(|slice| &**slice).eq(&slices),
                "seed {seed}"
            );
        }
        assert!(has_restarts || node.full_states == 1);
    }
}

/// The test also pins the format that nodes of earlier releases expect.
#[test]
fn a_change_costs_only_what_concerns_the_node() {
    let mut world = World::new();
    let mut node = Node::default();
    let report = |time: &str, status: &str| {
        Some(
            json!({"status": {"conditions": [{"type": "Ready", "status": status, "lastHeartbeatTime": time}]}}),
        )
    };
    world.write(Some(Kind::NetworkPolicy), "a", "own", Some(policy("podSelector", "web")));
    let wanted = world.sets();
    world.write(Some(Kind::NetworkPolicy), "a", "other", Some(policy("podSelector", "db")));
    world.write(Some(Kind::Node), "", "n", report("1", "True"));
    world.write(Some(Kind::EndpointSlice), "a", "s", Some(slice(0..100)));
    node.follow(&world.hubs[0], &wanted);

    world.write(Some(Kind::Node), "", "n", report("2", "True"));
    world.write(None, "a", "db", Some(pod("db", 1)));
    world.write(None, "b", "web", Some(pod("web", 2)));
    assert_eq!(node.follow(&world.hubs[0], &wanted), "");

    world.write(Some(Kind::Node), "", "n", report("2", "Unknown"));
    world.write(Some(Kind::EndpointSlice), "a", "s", Some(slice(1..101)));
    world.write(Some(Kind::EndpointSlice), "a", "t", Some(slice(0..0)));
    world.write(Some(Kind::EndpointSlice), "a", "t", None);
    world.write(None, "a", "web", Some(pod("web", 3)));
    expect_test::expect![[r#"
        {"put":["Node",{"metadata":{"name":"n"},"spec":null,"status":{"conditions":[{"type":"Ready","status":"Unknown"}]}}]}
        {"edit":{"key":["a","s"],"versions":["5","10"],"removed":[0],"added":[["10.0.0.100",[null,null,null],"n",201233246,null]]}}
        {"slice":{"metadata":{"labels":{},"name":"t","namespace":"a","resourceVersion":"11"},"addressType":"IPv4","ports":null,"endpoints":[]}}
        {"delete":["EndpointSlice","a","t"]}
        {"peer":[315010870780667775892237468787568761602,"10.0.0.3",[["10.0.0.3",null]]]}
    "#]].assert_eq(&node.follow(&world.hubs[1], &wanted));
}

#[test]
fn a_pod_does_not_inherit_the_rights_of_its_address() {
    let mut world = World::new();
    let mut node = Node::default();
    world.write(Some(Kind::NetworkPolicy), "a", "p", Some(policy("podSelector", "web")));
    let mut new = pod("db", 1);
    new["status"]["conditions"] = json!([{"type": "PodReadyToStartContainers", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
    for (name, pod, allowed) in
        [("old", pod("web", 1), 1), ("new", new, 0), ("old", pod("web", 1), 0)]
    {
        world.write(None, "a", name, Some(pod));
        node.follow(&world.hubs[0], &world.sets());
        assert_eq!(node.sets.values().flatten().count(), allowed);
    }
}

#[test]
fn a_position_of_another_history_gets_the_full_state_and_unknown_sets_get_nothing() {
    let world = World::new();
    let mut node = Node::default();
    node.subscription.since = 1_000;
    assert_eq!(node.follow(&world.hubs[0], &[SetId::new("all")].into()), "");
    assert_eq!((node.full_states, node.subscription.since), (1, 1));
}

#[test]
fn much_is_sent_in_several_frames() {
    let mut world = World::new();
    let mut node = Node::default();
    node.follow(&world.hubs[0], &world.sets());
    for name in (0..300).map(|number| format!("p{number}")) {
        world.write(Some(Kind::NetworkPolicy), "a", &name, Some(policy("podSelector", &name)));
    }
    assert!(world.hubs[0].frame(&mut node.subscription.clone()).has_more);
    node.follow(&world.hubs[0], &world.sets());
    assert_eq!((node.objects.policies.len(), node.sets.len(), node.full_states), (300, 300, 1));
}

#[test]
fn many_sets_of_one_policy_do_not_fill_the_log() {
    let mut world = World::new();
    let mut node = Node::default();
    let peers = (0..500).map(|number| json!({"podSelector": {"matchExpressions": [{"key": format!("k{number}"), "operator": "DoesNotExist"}]}}));
    world.write(
        Some(Kind::NetworkPolicy),
        "a",
        "p",
        Some(json!({"spec": {"ingress": [{"from": Vec::from_iter(peers)}]}})),
    );
    node.follow(&world.hubs[0], &world.sets());
    world.write(None, "a", "web", Some(pod("web", 1)));
    assert!(world.hubs[0].log.since(0).count() < 100);
    node.follow(&world.hubs[0], &world.sets());
    assert_eq!(node.sets.values().flatten().count(), 500);
}
