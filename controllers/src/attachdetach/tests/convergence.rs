//! Pods that use one volume come and go on three nodes, with kubelets and an attacher that act at
//! any moment.
//!
//! - The volume is attached to one node at a time.
//! - It is attached wherever it is mounted.

use kontiki_json::{Value, json};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{VOLUME, plan};
use crate::{
    cluster_cache::{Key, Kind},
    testing::{Fake, key},
};

const NAME: &str = "kubernetes.io/csi/d^h";

#[test]
fn mounted_volume_is_attached_and_only_to_one_node() {
    for seed in 0..30 {
        run(seed);
    }
}

fn run(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut fake = Fake::new(&format!("{VOLUME}\nnode n0 ready\nnode n1 ready\nnode n2 ready"));
    let mut pods = 0;
    for _ in 0..400 {
        match random.random_range(0..10) {
            0 if fake.list(Kind::Pod).len() < 2 => {
                pods += 1;
                let node = random.random_range(0..3);
                let text = format!("pod p{pods} node=n{node} claims=data");
                let pod = Fake::new(&text).list(Kind::Pod).remove(0);
                fake.put(Kind::Pod, pod);
            }
            1 => remove_a_pod(&mut fake),
            2..=4 => attacher(&mut fake),
            5..=7 => kubelet(&mut fake, &format!("n{}", random.random_range(0..3))),
            _ => {
                let mut plan = plan(&fake);
                if random.random_bool(0.2) {
                    plan.steps.truncate(1);
                }
                fake.apply(plan, |fake| check(fake, seed));
            }
        }
        check(&fake, seed);
    }
    finish(&mut fake, seed);
}

/// Without pods nothing stays attached.
fn finish(fake: &mut Fake, seed: u64) {
    while !fake.list(Kind::Pod).is_empty() {
        remove_a_pod(fake);
    }
    for _ in 0..20 {
        attacher(fake);
        ["n0", "n1", "n2"].into_iter().for_each(|node| kubelet(fake, node));
        fake.apply(plan(fake), |fake| check(fake, seed));
    }
    assert_eq!(fake.list(Kind::VolumeAttachment), Vec::<Value>::new(), "seed {seed}");
    let nodes = fake.list(Kind::Node);
    assert!(nodes.iter().all(|node| !has(node, "volumesAttached")), "seed {seed}: {nodes:?}");
}

fn remove_a_pod(fake: &mut Fake) {
    if let Some(pod) = fake.list(Kind::Pod).first() {
        let name = pod["metadata"]["name"].as_str().expect("a name");
        fake.remove(Kind::Pod, &key(name));
    }
}

fn has(node: &Value, field: &str) -> bool {
    let volumes = node["status"][field].as_array().into_iter().flatten();
    volumes.map(|volume| volume.get("name").unwrap_or(volume)).any(|name| name == NAME)
}

/// Attaches and detaches as the external attacher does, which holds attachments by a finalizer.
fn attacher(fake: &mut Fake) {
    for mut attachment in fake.list(Kind::VolumeAttachment) {
        let name = attachment["metadata"]["name"].as_str().expect("a name").to_owned();
        if attachment["metadata"]["deletionTimestamp"].is_string() {
            fake.remove(Kind::VolumeAttachment, &Key::new("", name));
        } else if attachment["status"]["attached"] != true {
            attachment["metadata"]["finalizers"] = json!(["external-attacher/d"]);
            attachment["status"] = json!({"attached": true});
            fake.put(Kind::VolumeAttachment, attachment);
        }
    }
}

/// Simulates one kubelet step: reports the volume as in use, mounts it once it is attached, or
/// unmounts it when no pod needs it.
fn kubelet(fake: &mut Fake, name: &str) {
    let mut node = fake.get(Kind::Node, &Key::new("", name)).expect("it exists").clone();
    let pods = fake.list(Kind::Pod);
    let is_needed = pods.iter().any(|pod| pod["spec"]["nodeName"] == name);
    let is_mounted = node["metadata"]["labels"]["mounted"] == "yes";
    if is_needed && !has(&node, "volumesInUse") {
        node["status"]["volumesInUse"] = json!([NAME]);
    } else if is_needed && !is_mounted && has(&node, "volumesAttached") {
        node["metadata"]["labels"] = json!({"mounted": "yes"});
    } else if !is_needed && is_mounted {
        node["metadata"]["labels"] = json!({});
    } else if !is_needed && has(&node, "volumesInUse") {
        node["status"]["volumesInUse"] = json!([]);
    } else {
        return;
    }
    fake.put(Kind::Node, node);
}

fn check(fake: &Fake, seed: u64) {
    let attachments = fake.list(Kind::VolumeAttachment);
    assert!(attachments.len() <= 1, "seed {seed}: {attachments:?}");
    for node in fake.list(Kind::Node) {
        let is_attached = attachments.iter().any(|attachment| {
            attachment["spec"]["nodeName"] == node["metadata"]["name"]
                && attachment["status"]["attached"] == true
                && attachment["metadata"]["deletionTimestamp"].is_null()
        });
        let is_mounted = node["metadata"]["labels"]["mounted"] == "yes";
        assert!(is_attached || !is_mounted, "seed {seed}: it is mounted on {node}");
    }
}
