//! Histories as text, for tests. Entries are separated by semicolons; the n-th takes from n to
//! n + 0.5 seconds, or begins at 0 if it starts with `early`.
//!
//! ```text
//! put a,b 7 -> 2      swap a 2 8 -> conflict     delete a 2 -> unknown     restore 2
//! get a -> a=7@2      list -> 5 a=7@2            stale -> 1                watch 1 -> 2:a=7,b=7 3:a 4:
//! ```

use super::{
    Api, Delivery, Effect, Expect, History, Injected, Item, Node, Objects, Operation, Outcome, Pod,
    Probe, Request, Seconds, Watch,
};

pub(crate) fn parse(text: &str) -> History {
    let mut history = History::default();
    for (number, entry) in (1..).zip(text.split("; ")) {
        let (began, ended) = (f64::from(number), f64::from(number) + 0.5);
        let (began, entry) = entry.strip_prefix("early ").map_or((began, entry), |e| (0.0, e));
        let (request, response) = entry.split_once("->").unwrap_or((entry, ""));
        let words: Vec<&str> = request.split_whitespace().collect();
        let response: Vec<&str> = response.split_whitespace().collect();
        let (api, server) = (Api::Etcd, "s1".to_owned());
        match words[..] {
            ["restore", revision] => history.restores.push(int(revision)),
            ["watch", after] => {
                let deliveries = response.iter().map(|word| delivery(word, ended)).collect();
                history.watches.push(Watch {
                    watcher: 0,
                    api,
                    server,
                    began,
                    ended: None,
                    after: int(after),
                    deliveries,
                });
            }
            _ => {
                let (request, outcome) = (self::request(&words), outcome(words[0], &response));
                history.operations.push(Operation { api, server, began, ended, request, outcome });
            }
        }
    }
    history
}

/// A fault on `s1` that is over at once when it ends.
pub(crate) fn fault(began: Seconds, ended: Seconds, effects: &[Effect]) -> Injected {
    let (fault, hosts, effects) = ("kill".to_owned(), vec!["s1".to_owned()], effects.to_vec());
    Injected { fault, hosts, effects, began, ended, settled: ended, ..Injected::default() }
}

fn request(words: &[&str]) -> Request {
    match *words {
        ["get", key] => Request::Get { key: key.into() },
        ["list"] => Request::List,
        ["stale"] => Request::StaleList,
        ["put", keys, value] => {
            Request::Put { keys: keys.split(',').map(Into::into).collect(), value: int(value) }
        }
        ["swap", key, expected, value] => {
            Request::Swap { key: key.into(), expected: int(expected), value: int(value) }
        }
        ["delete", key, expected] => Request::Delete { key: key.into(), expected: int(expected) },
        _ => panic!("{words:?} is no request"),
    }
}

fn outcome(verb: &str, words: &[&str]) -> Outcome {
    let item = |word: &&str| {
        let parts: Vec<&str> = word.split(['=', '@']).collect();
        (parts[0].to_owned(), Item { value: int(parts[1]), revision: int(parts[2]) })
    };
    match (verb, words) {
        (_, ["conflict"]) => Outcome::Conflict,
        (_, ["refused"]) => Outcome::Refused(String::new()),
        (_, ["unknown"]) => Outcome::Unknown(String::new()),
        ("get", _) => Outcome::Found(words.first().map(|word| item(word).1)),
        ("list" | "stale", _) => {
            Outcome::Listed(int(words[0]), words[1..].iter().map(item).collect())
        }
        _ => Outcome::Written(int(words[0])),
    }
}

fn delivery(word: &str, at: Seconds) -> Delivery {
    let (revision, events) = word.split_once(':').unwrap();
    let event = |event: &str| match event.split_once('=') {
        Some((key, value)) => (key.to_owned(), Some(int(value))),
        None => (event.to_owned(), None),
    };
    Delivery {
        at,
        revision: int(revision),
        events: events.split_terminator(',').map(event).collect(),
    }
}

fn int(word: &str) -> u64 {
    word.parse().unwrap()
}

/// Returns a history with a 60 s fault on `s1`, which runs a pod of `app`. `times` gives the
/// seconds until the node is marked as lost, the pod is deleted, and the replacement pod is ready.
pub(crate) fn outage(expect: Expect, app: &str, times: [Seconds; 3]) -> History {
    let [marked, deleted, replaced] = times;
    let objects = |at: Seconds| {
        let pod = |node: &str, is_ready, is_deleting| Pod {
            uid: node.into(),
            app: app.into(),
            node: node.into(),
            is_ready,
            is_deleting,
            ..Pod::default()
        };
        let pods = vec![pod("s1", at < marked, at >= deleted), pod("s2", at >= replaced, false)];
        let nodes = vec![Node { name: "s1".into(), is_ready: at < marked, ..Node::default() }];
        Objects { at, nodes, pods, services: Vec::new() }
    };
    History {
        faults: vec![Injected { expect: Some(expect), ..fault(0.0, 60.0, &[]) }],
        objects: (-1..100).map(f64::from).map(objects).collect(),
        ..History::default()
    }
}

/// Returns a failed request for each of these seconds.
pub(crate) fn failures(seconds: impl Iterator<Item = u32>) -> Vec<Probe> {
    let failure = |began| Probe { began, ended: began, error: Some("refused".into()) };
    seconds.map(f64::from).map(failure).collect()
}
