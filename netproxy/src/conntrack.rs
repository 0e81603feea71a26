//! Deletes conntrack entries of UDP flows to removed endpoints, and of TCP connections that such an
//! endpoint has never answered. For two minutes the kernel would send a new connection from the same
//! source port there too.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use tokio::time::{Instant, sleep_until};

use crate::{
    command::{self, Error},
    plan::{Endpoint, Family, Frontend, Protocol},
    ruleset::Flow,
};

/// How often the entries of a flow are deleted until none is left. conntrack before 1.4.8 stops at
/// an entry that expires meanwhile, and leaves the others.
const ATTEMPTS_MAX: usize = 5;

/// Selects the TCP connections that were not answered.
const UNANSWERED: [&str; 2] = ["--state", "SYN_SENT"];

/// When to look for unanswered connections. A look reads the whole table.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    due: Option<Instant>,
    earliest: Option<Instant>,
}

impl Schedule {
    /// Endpoints have changed. Those that are alive get a second to answer.
    pub(crate) fn changed(&mut self, now: Instant) {
        self.due = self.due.or(Some(now + Duration::from_secs(1)).max(self.earliest));
    }

    /// Waits until a look is due.
    pub(crate) async fn due(&self) {
        match self.due {
            Some(due) => sleep_until(due).await,
            None => std::future::pending().await,
        }
    }

    /// A look has ended. They take a fiftieth of the time at most, and are five seconds apart.
    pub(crate) fn done(&mut self, began: Instant, now: Instant) {
        let pause = ((now - began) * 50).max(Duration::from_secs(5));
        *self = Schedule { due: None, earliest: Some(now + pause) };
    }
}

/// Flows that could not be deleted, with the last error.
#[derive(Debug, thiserror::Error)]
#[error("cannot delete {} flows to removed endpoints", flows.len())]
pub struct Remaining {
    pub flows: BTreeSet<Flow>,
    /// The last error.
    pub source: Error,
}

/// Deletes flows. Missing ones are ignored, and after an error the others are still deleted.
pub async fn delete(flows: impl IntoIterator<Item = Flow>) -> Result<(), Remaining> {
    let mut remaining = BTreeSet::new();
    let mut problem = None;
    for flow in flows {
        // Without the program no flow can be deleted.
        let is_unavailable = matches!(problem, Some(Error::Start { .. }));
        let outcome = if is_unavailable { Ok(false) } else { delete_flow(flow).await };
        if !matches!(outcome, Ok(true)) {
            remaining.insert(flow);
        }
        problem = outcome.err().or(problem);
    }
    match problem {
        Some(source) => Err(Remaining { flows: remaining, source }),
        None => Ok(()),
    }
}

/// Deletes a flow. Returns whether no entry is left.
async fn delete_flow(flow: Flow) -> Result<bool, Error> {
    let arguments = arguments(flow);
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let mut attempts = 1;
    loop {
        match command::run("conntrack", &words, "").await {
            Ok(_) => return Ok(true),
            // Its exit code is the same when nothing matches and when it fails.
            Err(Error::Failed { message, .. }) if message.contains("0 flow entries") => {
                return Ok(true);
            }
            Err(Error::Failed { .. }) if attempts < ATTEMPTS_MAX => attempts += 1,
            Err(error) => return Err(error),
        }
    }
}

/// The endpoints that may have flows, for each frontend.
type Endpoints = BTreeMap<Frontend, BTreeSet<Endpoint>>;

/// Finds flows whose endpoints are gone, also those that were removed while no proxy was running.
/// All frontends have one protocol. `own` are the node's addresses.
pub async fn find_stale(endpoints: &Endpoints, own: &[IpAddr]) -> Result<BTreeSet<Flow>, Error> {
    let mut flows = BTreeSet::new();
    for (family, name) in [(Family::V4, "ipv4"), (Family::V6, "ipv6")] {
        if let Some(frontend) = endpoints.keys().find(|frontend| frontend.family() == family) {
            let mut words = vec!["-L", "-f", name, "-p", frontend.protocol().name()];
            if frontend.protocol() == Protocol::Tcp {
                words.extend(UNANSWERED);
            }
            flows.extend(stale(&command::run("conntrack", &words, "").await?, endpoints, own));
        }
    }
    Ok(flows)
}

/// The flows in the output of `conntrack -L` that are to none of the endpoints.
fn stale(listing: &str, endpoints: &Endpoints, own: &[IpAddr]) -> BTreeSet<Flow> {
    let stale = listing.lines().filter_map(|line| {
        let [to, from] = parse(line)?;
        let Endpoint { address, port } = to;
        let protocol = if line.starts_with("tcp") { Protocol::Tcp } else { Protocol::Udp };
        let service = Frontend::Address { address, protocol, port };
        let node = Frontend::NodePort { family: Family::from_address(address), protocol, port };
        // Other hosts have this port too.
        let is_here = to != from || own.contains(&address);
        let frontend =
            [(service, true), (node, is_here)].into_iter().find_map(|(one, possible)| {
                endpoints.get(&one).filter(|_| possible).map(|endpoints| (one, endpoints))
            });
        let (frontend, endpoints) = frontend?;
        (!endpoints.contains(&from)).then_some(Flow { frontend, endpoint: Some(from) })
    });
    stale.collect()
}

/// The destination of a flow's packets, and the source of the replies.
fn parse(line: &str) -> Option<[Endpoint; 2]> {
    let values = |name: &'static str| {
        line.split_whitespace().filter_map(move |word| word.strip_prefix(name)?.strip_prefix('='))
    };
    let endpoint = |address: Option<&str>, port: Option<&str>| {
        Some(Endpoint { address: address?.parse::<IpAddr>().ok()?, port: port?.parse().ok()? })
    };
    let to = endpoint(values("dst").next(), values("dport").next())?;
    Some([to, endpoint(values("src").nth(1), values("sport").nth(1))?])
}

fn arguments(flow: Flow) -> Vec<String> {
    let family = if flow.frontend.family() == Family::V4 { "ipv4" } else { "ipv6" };
    let protocol = flow.frontend.protocol().name();
    let mut words = ["-D", "-f", family, "-p", protocol].map(str::to_owned).to_vec();
    let mut push = |name: &str, value: String| words.extend([name.to_owned(), value]);
    match flow.frontend {
        Frontend::Address { address, port, .. } => {
            push("--orig-dst", address.to_string());
            push("--orig-port-dst", port.to_string());
        }
        Frontend::NodePort { port, .. } => push("--orig-port-dst", port.to_string()),
    }
    if let Some(endpoint) = flow.endpoint {
        push("--reply-src", endpoint.address.to_string());
        push("--reply-port-src", endpoint.port.to_string());
    }
    if flow.frontend.protocol() == Protocol::Tcp {
        words.extend(UNANSWERED.map(str::to_owned));
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flows_to_other_endpoints_are_stale() {
        let endpoint = |address: &str| Endpoint { address: address.parse().unwrap(), port: 5353 };
        let service =
            Frontend::Address { address: [10, 43, 0, 1].into(), protocol: Protocol::Udp, port: 53 };
        let node = Frontend::NodePort { family: Family::V4, protocol: Protocol::Udp, port: 30053 };
        let endpoints =
            [service, node].map(|frontend| (frontend, [endpoint("10.42.1.2")].into())).into();
        let flow = |to: &str, port: u16, from: &str, from_port: u16| {
            format!(
                "udp      17 29 src=10.42.0.9 dst={to} sport=4242 dport={port} [UNREPLIED] \
                 src={from} dst=10.42.0.9 sport={from_port} dport=4242 mark=0 use=1\n"
            )
        };
        let rows = [
            (flow("10.43.0.1", 53, "10.42.1.2", 5353), None),
            (flow("10.43.0.1", 53, "10.42.1.3", 5353), Some((service, "10.42.1.3", 5353))),
            // It began before the Service had endpoints.
            (flow("10.43.0.1", 53, "10.43.0.1", 53), Some((service, "10.43.0.1", 53))),
            (flow("10.43.0.2", 53, "10.42.1.3", 5353), None),
            (flow("10.99.0.11", 30053, "10.42.1.2", 5353), None),
            (flow("10.99.0.11", 30053, "10.42.1.3", 5353), Some((node, "10.42.1.3", 5353))),
            (flow("10.99.0.11", 30053, "10.99.0.11", 30053), Some((node, "10.99.0.11", 30053))),
            (flow("192.0.2.1", 30053, "192.0.2.1", 30053), None),
            ("nonsense".to_owned(), None),
        ];
        for (line, expected) in rows {
            let expected = expected.map(|(frontend, address, port)| {
                let endpoint = Some(Endpoint { port, ..endpoint(address) });
                Flow { frontend, endpoint }
            });
            let found: Vec<Flow> =
                stale(&line, &endpoints, &[[10, 99, 0, 11].into()]).into_iter().collect();
            assert_eq!(found, expected.into_iter().collect::<Vec<_>>(), "{line}");
        }
    }

    #[test]
    fn looks_follow_changes_and_leave_pauses() {
        let (mut schedule, start) = (Schedule::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        // A change, when the look is due, and when it ends.
        for (changed, due, ended) in [(0, 1, 1), (2, 6, 7), (8, 57, 57), (100, 101, 101)] {
            schedule.changed(at(changed));
            schedule.changed(at(changed + 1));
            assert_eq!(schedule.due, Some(at(due)), "{changed}");
            schedule.done(at(due), at(ended));
        }
    }

    #[test]
    fn conntrack_arguments_select_the_flow() {
        let endpoint = Some(Endpoint { address: [10, 42, 1, 2].into(), port: 5353 });
        let address =
            Frontend::Address { address: [10, 43, 0, 1].into(), protocol: Protocol::Udp, port: 53 };
        let node = Frontend::NodePort { family: Family::V6, protocol: Protocol::Udp, port: 30053 };
        let rows = [
            (
                Flow { frontend: address, endpoint },
                "-D -f ipv4 -p udp --orig-dst 10.43.0.1 --orig-port-dst 53 \
                 --reply-src 10.42.1.2 --reply-port-src 5353",
            ),
            (Flow { frontend: node, endpoint: None }, "-D -f ipv6 -p udp --orig-port-dst 30053"),
        ];
        for (flow, expected) in rows {
            assert_eq!(arguments(flow).join(" "), expected);
        }
    }
}
