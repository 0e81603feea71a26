//! From any start, and if plans of an earlier leader were applied in part: no run starts twice,
//! `Forbid` and `Replace` leave one Job active, and in the end the status is correct.

use std::collections::BTreeSet;

use jiff::SignedDuration;
use kontiki_json::{Value, json};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::*;

#[test]
fn every_run_starts_once() {
    for seed in 0..60 {
        run(seed);
    }
}

fn run(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let policy = *["Allow", "Forbid", "Replace"].choose(&mut random).unwrap();
    let limit = random.random_range(0..3);
    let mut fake = Fake::new(&hourly(&format!(
        r#", "concurrencyPolicy": "{policy}", "successfulJobsHistoryLimit": {limit}"#
    )));
    let mut started = BTreeSet::new();
    for _ in 0..150 {
        match random.random_range(0..4) {
            0 => fake.now += SignedDuration::from_mins(random.random_range(1..90)),
            1 => finish_job(&mut fake, &mut random),
            2 => {
                // The leader stops after some of its writes.
                let writes = random.random_range(0..3);
                apply(&mut fake, writes, &mut started, policy, seed);
            }
            _ => apply(&mut fake, usize::MAX, &mut started, policy, seed),
        }
    }
    for _ in 0..5 {
        apply(&mut fake, usize::MAX, &mut started, policy, seed);
    }
    let rest = plan(&fake.cache, &key("c"), &TimeZone::UTC, fake.now);
    assert!(rest.is_idle(), "seed {seed}: {}", testing::render(&rest));
    let status = fake.get(Kind::CronJob, &key("c")).unwrap()["status"].clone();
    let names = |list: &Value| -> BTreeSet<String> {
        let names = list.as_array().into_iter().flatten().map(|one| one["name"].to_string());
        names.collect()
    };
    let unfinished = unfinished(&fake).into_iter().map(|job| job["metadata"].clone()).collect();
    assert_eq!(names(&status["active"]), names(&unfinished), "seed {seed}");
    let finished = fake.list(Kind::Job).len() - unfinished.as_array().unwrap().len();
    assert!(finished <= limit, "seed {seed}: {finished} finished Jobs are kept");
}

fn apply(fake: &mut Fake, writes: usize, started: &mut BTreeSet<String>, policy: &str, seed: u64) {
    let mut plan = plan(&fake.cache, &key("c"), &TimeZone::UTC, fake.now);
    let mut rest = writes;
    for step in &mut plan.steps {
        step.actions.truncate(rest);
        rest -= step.actions.len();
    }
    for action in plan.actions().filter(|action| action.write.verb() == "Create") {
        assert!(started.insert(action.summary()), "seed {seed}: {} twice", action.summary());
    }
    fake.apply(plan, |fake| {
        let active = unfinished(fake).len();
        assert!(policy == "Allow" || active <= 1, "seed {seed}: {active} Jobs with {policy}");
    });
}

fn unfinished(fake: &Fake) -> Vec<Value> {
    let jobs = fake.list(Kind::Job).into_iter();
    jobs.filter(|job| job["status"]["conditions"].is_null()).collect()
}

fn finish_job(fake: &mut Fake, random: &mut StdRng) {
    let Some(mut job) = unfinished(fake).choose(random).cloned() else { return };
    let now = fake.now.to_string();
    job["status"] = json!({"startTime": now, "completionTime": now,
        "conditions": [{"type": "Complete", "status": "True"}]});
    fake.put(Kind::Job, job);
}
