//! A workload under changing load: its size follows, and does not swing when the load is steady.

use kontiki_json::{Value, json};

use super::{half_cpu, plan, pod, pods, scaler, usage, web};
use crate::{
    action::Report,
    cluster_cache::{Key, Kind},
    testing::{Fake, key},
};

/// Thousandths of a CPU that one pod can use.
const LIMIT: i64 = 200;

/// Measures every 15 seconds for some time; returns the sizes.
fn run(fake: &mut Fake, load: i64, rounds: usize) -> Vec<usize> {
    let mut sizes = Vec::new();
    for _ in 0..rounds {
        fake.now += std::time::Duration::from_secs(15);
        let count = fake.list(Kind::Pod).len();
        let each = (load / i64::try_from(count).unwrap()).min(LIMIT);
        let measured: Vec<_> = (1..=count).map(|number| (number, each, 0)).collect();
        let plan = plan(fake, &[("metrics.k8s.io", usage(&measured))], None);
        let now = fake.moment().instant;
        let Some(Report::Autoscaler(result)) = plan.report.as_deref() else { panic!("no report") };
        fake.cache.scaling.recommend(&key("web"), &result.recommended, now);
        fake.apply(plan, |_| {});
        let wanted = fake.get(Kind::Deployment, &key("web")).unwrap()["spec"]["replicas"].clone();
        let wanted = usize::try_from(wanted.as_u64().unwrap()).unwrap();
        for number in count + 1..=wanted {
            fake.add(pod(number, "ready=900").trim());
        }
        for number in wanted + 1..=count {
            fake.remove(Kind::Pod, &Key::new("default", format!("web-{number}")));
        }
        sizes.push(wanted);
    }
    sizes
}

#[test]
fn size_follows_the_load_and_then_stays() {
    let behaviors = [
        Value::Null,
        json!({"scaleUp": {"selectPolicy": "Max",
        "policies": [{"type": "Pods", "value": 2, "periodSeconds": 30}]}, "scaleDown": {}}),
    ];
    for behavior in behaviors {
        let scaler = scaler(&json!({"metrics": [half_cpu()], "maxReplicas": 20,
            "behavior": behavior}));
        let mut fake = Fake::new(&(web(1) + &pods(1) + &scaler));
        let up = run(&mut fake, 500, 40);
        // 9 pods use 55 % each, which is within the tolerance of the target.
        let size = up[up.len() - 1];
        assert!((9..=10).contains(&size), "{up:?}");
        assert!(up.is_sorted(), "it never shrinks under a steady load: {up:?}");
        let down = run(&mut fake, 100, 60);
        assert_eq!(down[..19], [size; 19], "the stabilization window has not passed: {down:?}");
        assert_eq!(down.last(), Some(&2), "{down:?}");
        assert!(down.is_sorted_by(|a, b| a >= b), "it never grows under a low load: {down:?}");
    }
}
