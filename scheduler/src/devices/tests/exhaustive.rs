//! The allocator compared with a search that tries everything and checks only complete solutions.

use kontiki_json::{Value, json};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::world::{DRIVER, World};

const CASES: u64 = 400;
const COUNTER: i64 = 4;

#[derive(Debug)]
struct Device {
    numa: i64,
    model: i64,
    /// What it takes of the node's only counter.
    uses: i64,
    is_used: bool,
}

/// `count` devices, or all, of a model or any.
#[derive(Debug)]
struct Alternative {
    model: Option<i64>,
    count: Option<usize>,
}

#[derive(Debug)]
struct Problem {
    devices: Vec<Device>,
    requests: Vec<Vec<Alternative>>,
    /// Whether devices of the first requests must have the same NUMA node, or different ones.
    constraint: Option<(bool, usize)>,
}

/// The chosen alternative of each request, with its devices.
type Solution = Vec<(usize, Vec<usize>)>;

fn problem(random: &mut StdRng) -> Problem {
    let devices = (0..random.random_range(1..=5)).map(|_| Device {
        numa: random.random_range(0..2),
        model: random.random_range(0..2),
        uses: random.random_range(0..3),
        is_used: random.random_bool(0.2),
    });
    let devices = devices.collect();
    // Constraints are not combined with mode `All`, where a violation ends the search with an
    // error.
    let has_constraint = random.random_bool(0.5);
    let mut requests = Vec::new();
    for _ in 0..random.random_range(1..=3) {
        let alternatives = (0..random.random_range(1..=2)).map(|_| Alternative {
            model: random.random_bool(0.5).then(|| random.random_range(0..2)),
            count: (has_constraint || random.random_bool(0.8)).then(|| random.random_range(1..=2)),
        });
        requests.push(alternatives.collect());
    }
    let constraint = has_constraint.then(|| (random.random(), random.random_range(1..=3)));
    Problem { devices, requests, constraint }
}

/// The first complete solution in the order of preference.
fn solve(problem: &Problem, chosen: &mut Solution) -> Option<Solution> {
    let Some(request) = problem.requests.get(chosen.len()) else {
        return is_valid(problem, chosen).then(|| chosen.clone());
    };
    for (index, alternative) in request.iter().enumerate() {
        let matching: Vec<usize> = (0..problem.devices.len())
            .filter(|device| alternative.model.is_none_or(|m| m == problem.devices[*device].model))
            .collect();
        let count = alternative.count.unwrap_or(matching.len());
        if count == 0 {
            continue;
        }
        for devices in combinations(&matching, count) {
            chosen.push((index, devices));
            let solution = solve(problem, chosen);
            chosen.pop();
            if solution.is_some() {
                return solution;
            }
        }
    }
    None
}

fn combinations(of: &[usize], count: usize) -> Vec<Vec<usize>> {
    if count == 0 {
        return vec![Vec::new()];
    }
    let with_first = |index: usize| {
        let rest = combinations(&of[index + 1..], count - 1);
        rest.into_iter().map(move |rest| [vec![of[index]], rest].concat())
    };
    (0..of.len()).flat_map(with_first).collect()
}

fn is_valid(problem: &Problem, solution: &Solution) -> bool {
    let all: Vec<usize> = solution.iter().flat_map(|(_, devices)| devices.clone()).collect();
    let is_unique = (0..all.len()).all(|index| !all[..index].contains(&all[index]));
    let is_free = all.iter().all(|device| !problem.devices[*device].is_used);
    let used = problem.devices.iter().filter(|device| device.is_used).map(|device| device.uses);
    let own = all.iter().map(|device| problem.devices[*device].uses);
    // Devices that consume nothing fit even if the counter is already exceeded.
    let fits = own.clone().all(|uses| uses == 0) || used.chain(own).sum::<i64>() <= COUNTER;
    let holds = problem.constraint.is_none_or(|(same, requests)| {
        let concerned = solution.iter().take(requests).flat_map(|(_, devices)| devices);
        let nodes: Vec<i64> = concerned.map(|device| problem.devices[*device].numa).collect();
        (0..nodes.len()).all(|i| nodes[..i].iter().all(|other| (*other == nodes[i]) == same))
    });
    is_unique && is_free && fits && holds
}

fn publish(problem: &Problem) -> World {
    let mut world = World::default();
    world.read("node a");
    world.read(&format!(r#"counters a {{"set": {{"c": "{COUNTER}"}}}}"#));
    for (index, Device { numa, model, uses, is_used }) in problem.devices.iter().enumerate() {
        let uses = if *uses > 0 { format!("uses set c={uses}") } else { String::new() };
        world.read(&format!("device a/d{index} numa={numa} model={model} {uses}"));
        if *is_used {
            world.read(&format!("used a/d{index}"));
        }
    }
    let requests = problem.requests.iter().enumerate().map(|(index, alternatives)| {
        let sub_requests = alternatives.iter().enumerate().map(|(sub, alternative)| {
            let mut request = json!({ "name": format!("s{sub}"), "deviceClassName": "gpu" });
            match alternative.count {
                Some(count) => request["count"] = json!(count),
                None => request["allocationMode"] = json!("All"),
            }
            if let Some(model) = alternative.model {
                let cel = format!("device.attributes['{DRIVER}'].model == {model}");
                request["selectors"] = json!([{ "cel": { "expression": cel } }]);
            }
            request
        });
        let sub_requests: Vec<Value> = sub_requests.collect();
        json!({ "name": format!("r{index}"), "firstAvailable": sub_requests })
    });
    let mut spec = json!({ "requests": requests.collect::<Vec<Value>>() });
    if let Some((same, count)) = problem.constraint {
        let rule = if same { "matchAttribute" } else { "distinctAttribute" };
        let names: Vec<String> = (0..count).map(|index| format!("r{index}")).collect();
        spec["constraints"] = json!([{ rule: format!("{DRIVER}/numa"), "requests": names }]);
    }
    world.set_claim("new", &spec, &json!({}));
    world
}

#[test]
fn allocator_finds_the_first_solution_if_there_is_one() {
    let mut solved = 0;
    for seed in 0..CASES {
        let problem = problem(&mut StdRng::seed_from_u64(seed));
        let solution = solve(&problem, &mut Solution::new());
        solved += u64::from(solution.is_some());
        let expected = match solution {
            None => "a: cannot allocate all claims".to_owned(),
            Some(solution) => {
                let text = solution.iter().enumerate().map(|(request, (sub, devices))| {
                    let devices: String = devices.iter().map(|own| format!(" d{own}")).collect();
                    format!("r{request}/s{sub}{devices}")
                });
                format!("a: {}", text.collect::<Vec<String>>().join(", "))
            }
        };
        assert_eq!(publish(&problem).answer(), expected, "seed {seed}: {problem:#?}");
    }
    assert!((CASES / 10..CASES * 9 / 10).contains(&solved), "{solved} of {CASES} have a solution");
}
