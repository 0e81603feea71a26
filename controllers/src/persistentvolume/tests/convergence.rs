//! Claims and volumes in random states, with plans of which only the beginning was written.
//!
//! At every moment:
//!
//! - no two claims that were bound name the same volume;
//! - no two volumes of one claim have the phase Bound;
//! - a claim has the phase Bound only with a volume that refers to it.
//!
//! In the end every claim is bound to a volume that fits, or none of those left does.

use std::collections::BTreeMap;

use kontiki_json::{Value, json};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::{
    cluster_cache::{Key, Kind},
    controller::{Controller, Keys},
    persistentvolume::{ClaimBinder, VolumeBinder},
    testing::{Fake, context},
};

/// More steps than any of these clusters needs.
const STEPS_MAX: usize = 5_000;

#[test]
fn every_claim_gets_its_own_volume_whatever_was_written_halfway() {
    for seed in 0..60 {
        run(seed);
    }
}

fn run(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut fake = Fake::new(&start(&mut random));
    let mut idle = 0;
    for step in 0..STEPS_MAX {
        // There are no more faults once everything is written.
        if idle == 0 && step < 60 && random.random_bool(0.1) {
            disturb(&mut fake, &mut random);
        }
        let controllers: [&dyn Controller; 2] = [&ClaimBinder, &VolumeBinder];
        let controller = controllers[random.random_range(0..2)];
        let mut keys = Keys::new();
        controller.all(&fake.cache, &mut keys);
        let Some(key) = keys.iter().nth(random.random_range(0..keys.len().max(1))) else {
            continue;
        };
        let mut plan = controller.plan(&fake.cache, key, context());
        idle = if plan.is_idle() { idle + 1 } else { 0 };
        if random.random_bool(0.3) {
            plan.steps.truncate(random.random_range(0..=plan.steps.len()));
        }
        fake.apply(plan, |fake| check(fake, seed));
        if idle > 200 {
            return settled(&fake, seed);
        }
    }
    panic!("seed {seed}: it does not end");
}

/// Some claims and volumes; some refer to each other already.
fn start(random: &mut StdRng) -> String {
    let mut lines = Vec::new();
    for claim in 0..random.random_range(1..5) {
        let size = random.random_range(1..4);
        let wish = match random.random_range(0..4) {
            0 => format!("volume=v{}", random.random_range(0..5)),
            _ => String::new(),
        };
        lines.push(format!("claim c{claim} class= size={size}Gi {wish}"));
    }
    for volume in 0..random.random_range(1..6) {
        let size = random.random_range(1..5);
        let claim = random.random_range(0..4);
        let owner = match random.random_range(0..6) {
            0 => format!("reserved=c{claim}"),
            1 => format!("claim=c{claim} bycontroller"),
            2 => format!("claim=c{claim} by=example.com/s policy=Delete"),
            _ => String::new(),
        };
        lines.push(format!("volume v{volume} size={size}Gi phase=Pending {owner}"));
    }
    lines.join("\n")
}

/// A user deletes a claim, or adds a volume.
fn disturb(fake: &mut Fake, random: &mut StdRng) {
    if random.random_bool(0.5) {
        let claims = fake.list(Kind::PersistentVolumeClaim);
        if let Some(claim) = claims.first() {
            let name = claim["metadata"]["name"].as_str().expect("a name");
            fake.remove(Kind::PersistentVolumeClaim, &Key::new("default", name));
        }
        return;
    }
    let name = format!("w{}", random.random_range(0..1_000_000));
    let volume = Fake::new(&format!("volume {name} size=3Gi")).list(Kind::PersistentVolume);
    fake.put(Kind::PersistentVolume, volume[0].clone());
}

fn check(fake: &Fake, seed: u64) {
    let volumes = fake.list(Kind::PersistentVolume);
    let mut names = BTreeMap::new();
    for claim in fake.list(Kind::PersistentVolumeClaim) {
        let name = &claim["metadata"]["name"];
        let volume = claim["spec"]["volumeName"].as_str().unwrap_or_default().to_owned();
        if claim["metadata"]["annotations"]["pv.kubernetes.io/bind-completed"].is_string() {
            let other = names.insert(volume.clone(), name.clone());
            assert_eq!(other, None, "seed {seed}: {name} has the same volume {volume}");
        }
        if claim["status"]["phase"] == "Bound" {
            let its_own = volumes.iter().find(|one| one["metadata"]["name"] == json!(volume));
            let owner = its_own.map(|volume| &volume["spec"]["claimRef"]["uid"]);
            assert_eq!(owner, Some(&claim["metadata"]["uid"]), "seed {seed}: {name}");
        }
        let bound = volumes.iter().filter(|one| one["status"]["phase"] == "Bound");
        let bound = bound.filter(|one| one["spec"]["claimRef"]["uid"] == claim["metadata"]["uid"]);
        let bound = bound.count();
        assert!(bound <= 1, "seed {seed}: {bound} volumes are bound to {name}");
    }
}

fn settled(fake: &Fake, seed: u64) {
    let volumes = fake.list(Kind::PersistentVolume);
    let size = |value: &Value| {
        let text = value["storage"].as_str().unwrap_or_default().trim_end_matches("Gi").to_owned();
        text.parse::<u32>().expect("a size")
    };
    for claim in fake.list(Kind::PersistentVolumeClaim) {
        if claim["status"]["phase"] == "Bound" || claim["spec"]["volumeName"].is_string() {
            continue;
        }
        let wanted = size(&claim["spec"]["resources"]["requests"]);
        let left = volumes.iter().find(|volume| {
            volume["spec"]["claimRef"].is_null() && size(&volume["spec"]["capacity"]) >= wanted
        });
        assert!(left.is_none(), "seed {seed}: {claim} could have {left:?}");
    }
}
