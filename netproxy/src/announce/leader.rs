//! The leader's choice: which node announces which address. Pure.
//!
//! Every server keeps the last reports of the holders and of a few stand-ins, so a new leader knows
//! at once which nodes are missing. There is no timer: each of their reports triggers the
//! reassignment of the addresses of overdue nodes. The other nodes report rarely, and the first one
//! that finds a vacancy stays.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::{Duration, Instant},
};

use super::{
    AnnouncementReport, AnnouncementResponse, former_holders::FormerHolders, resting::RestingNodes,
};

/// A node whose last report is older than this has lost its addresses.
pub const OVERDUE: Duration = Duration::from_millis(500);

/// A node whose rules have been out of date for this long loses its addresses to a node that has been
/// current for as long. After a fault of the servers, all nodes reconnect within less time.
const BEHIND: Duration = Duration::from_secs(7);

/// A node stays current while its rules and its last report are younger than this.
const CURRENT: Duration = Duration::from_secs(4);

/// Nodes are forgotten after this time.
const FORGOTTEN: Duration = Duration::from_secs(60);

/// How many nodes stand by for each address, including its holder. Addresses are spread over them.
const CANDIDATES: usize = 8;

/// How long after its last report a node may be excused. A server that is later than this hangs, and
/// so does the agent in its process.
const EXCUSE_MAX: Duration = Duration::from_secs(2);

/// The nodes that announce addresses, as one server sees them.
#[derive(Debug, Default)]
pub struct Nodes {
    nodes: BTreeMap<String, Node>,
    holders: BTreeMap<IpAddr, String>,
    former_holders: FormerHolders,
    resting: RestingNodes,
    /// The term of the choices.
    term: Option<u64>,
    /// When the current uninterrupted series of reports began.
    since: Option<Instant>,
    last: Option<Instant>,
}

#[derive(Debug)]
struct Node {
    reported: Instant,
    /// When the node last reported, or was excused.
    heard: Instant,
    report: AnnouncementReport,
    /// Since when the node's rules have been current without interruption.
    current_since: Option<Instant>,
}

impl Node {
    fn new(report: AnnouncementReport, previous: Option<&Node>, now: Instant) -> Node {
        let recent = previous.filter(|node| now - node.heard < CURRENT);
        let since = recent.and_then(|node| node.current_since).unwrap_or(now);
        let current_since = is_current(&report).then_some(since);
        Node { reported: now, heard: now, report, current_since }
    }
}

fn rules_age(report: &AnnouncementReport) -> Option<Duration> {
    report.rules_age_ms.map(|age| Duration::from_millis(age.into()))
}

fn is_behind(report: &AnnouncementReport) -> bool {
    rules_age(report).is_some_and(|age| age >= BEHIND)
}

fn is_current(report: &AnnouncementReport) -> bool {
    rules_age(report).is_some_and(|age| age < CURRENT)
}

/// Ranks nodes as stand-ins. Only a current one can relieve a holder that is behind.
fn fitness(report: &AnnouncementReport) -> (bool, bool) {
    (is_current(report), !is_behind(report))
}

impl Nodes {
    /// Keeps nodes that report by requests from becoming overdue while this server is late with
    /// its requests, which it has been since `late_since`.
    pub fn excuse_requests(&mut self, late_since: Instant, now: Instant) {
        for node in self.nodes.values_mut().filter(|node| node.report.is_request) {
            if late_since - node.heard <= OVERDUE && now - node.reported < EXCUSE_MAX {
                node.heard = now;
            }
        }
    }

    /// Forgets a node for whose addresses enough others stand by, and returns the response that lets
    /// it rest. Returns `None` if its report has to be [handled](Nodes::handle_report).
    pub fn let_rest(
        &mut self,
        name: &str,
        report: &AnnouncementReport,
        now: Instant,
    ) -> Option<AnnouncementResponse> {
        let is_holder = !report.held.is_empty() || self.holders.values().any(|one| one == name);
        if is_holder || report.offered.is_empty() {
            return None;
        }
        let mut others = self.nodes.iter().filter(|(other, node)| {
            let is_as_good = fitness(&node.report) >= fitness(report);
            *other != name && now - node.heard <= OVERDUE && is_as_good
        });
        // One walk serves all addresses, because under load many nodes are overdue.
        let mut vacancies =
            Vec::from_iter(report.offered.iter().map(|address| (address, CANDIDATES)));
        let is_covered = others.any(|(_, node)| {
            vacancies.retain_mut(|(address, count)| {
                *count -= usize::from(node.report.offered.contains(*address));
                *count > 0
            });
            vacancies.is_empty()
        });
        if !is_covered {
            return None;
        }
        self.nodes.remove(name);
        let rest_ms = self.resting.add(name, &report.offered, now).as_millis().try_into().ok();
        Some(AnnouncementResponse { rest_ms, ..Default::default() })
    }

    /// Records a node's report, and returns the response. `term` is this server's term if it is the
    /// leader.
    pub fn handle_report(
        &mut self,
        name: &str,
        report: AnnouncementReport,
        term: Option<u64>,
        now: Instant,
    ) -> AnnouncementResponse {
        // If no report arrived for a while, this server may have been cut off rather than the
        // nodes. So the nodes get time to report again.
        if self.last.is_none_or(|last| now.saturating_duration_since(last) > OVERDUE) {
            self.since = Some(now);
        }
        self.last = Some(now);
        self.nodes.retain(|_, node| now.saturating_duration_since(node.heard) < FORGOTTEN);
        for (address, draining) in &report.leaving {
            if self.holder(*address) == Some(name)
                || self.nodes.get(name).is_some_and(|node| node.report.held.contains(address))
            {
                self.former_holders.add(*address, name, *draining, now);
            }
        }
        self.former_holders.expire(now);
        self.resting.remove(name);
        let node = Node::new(report, self.nodes.get(name), now);
        self.nodes.insert(name.to_owned(), node);
        if self.term != term {
            self.term = term;
            self.holders.clear();
        }
        if term.is_none() {
            return AnnouncementResponse::default();
        }
        self.choose(now);
        let own = self.holders.iter().filter(|(_, holder)| *holder == name);
        AnnouncementResponse {
            term,
            addresses: own.map(|(address, _)| *address).collect(),
            forward: self.former_holders.predecessors(name, &self.holders, now),
            rest_ms: None,
        }
    }

    /// The node that announces an address.
    pub fn holder(&self, address: IpAddr) -> Option<&str> {
        self.holders.get(&address).map(String::as_str)
    }

    /// Chooses a node for each address that has none.
    fn choose(&mut self, now: Instant) {
        let is_settled = self.since.is_some_and(|since| now.duration_since(since) > OVERDUE);
        let alive: BTreeMap<&String, &AnnouncementReport> = self
            .nodes
            .iter()
            .filter(|(_, node)| !is_settled || now.duration_since(node.heard) <= OVERDUE)
            .map(|(name, node)| (name, &node.report))
            .collect();
        let current: Vec<&Node> = self
            .nodes
            .values()
            .filter(|node| now - node.heard <= OVERDUE)
            .filter(|node| node.current_since.is_some_and(|since| now - since >= BEHIND))
            .collect();
        let may_hold = |report: &AnnouncementReport, address: &IpAddr| {
            let has_better = || current.iter().any(|node| node.report.offered.contains(address));
            report.offered.contains(address) && !(is_behind(report) && has_better())
        };
        self.holders.retain(|address, holder| {
            alive.get(holder).is_some_and(|report| may_hold(report, address))
        });
        let offered: BTreeSet<IpAddr> =
            alive.values().flat_map(|report| report.offered.iter().copied()).collect();
        let mut loads = BTreeMap::<&String, usize>::new();
        for (name, _) in self.holders.values().filter_map(|holder| alive.get_key_value(holder)) {
            *loads.entry(name).or_default() += 1;
        }
        for address in offered {
            if self.holders.contains_key(&address) {
                continue;
            }
            let able = || alive.iter().filter(|(_, report)| may_hold(report, &address));
            let present = able().find(|(_, report)| report.held.contains(&address));
            // Choose a new holder only once all nodes have had time to report, because one of them
            // may already hold the address.
            let chosen = present.or_else(|| {
                let load = |name: &String| loads.get(name).copied();
                // A node that is only excused may be dead, so it gets no further address.
                let has_reported = |name: &String| now - self.nodes[name].reported <= OVERDUE;
                able()
                    .filter(|(name, _)| is_settled && has_reported(name))
                    .min_by_key(|(name, _)| load(name))
            });
            if let Some((name, _)) = chosen {
                *loads.entry(name).or_default() += 1;
                self.holders.insert(address, (*name).clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs reports written as `TIME NODE [OFFERED] [HELD]`, and returns the answers.
    fn run(nodes: &mut Nodes, start: Instant, term: Option<u64>, lines: &[&str]) -> Vec<String> {
        let parse = |text: Option<&str>| -> BTreeSet<IpAddr> {
            let all = text.unwrap_or_default().split(',').filter(|text| !text.is_empty());
            all.map(|last| format!("10.0.0.{last}").parse().unwrap()).collect()
        };
        let answer = |line: &&str| {
            let mut words = line.split(' ');
            let at = start + Duration::from_millis(words.next().unwrap().parse().unwrap());
            let name = words.next().unwrap();
            let report = AnnouncementReport {
                offered: parse(words.next()),
                held: parse(words.next()),
                ..AnnouncementReport::default()
            };
            let answer = nodes.handle_report(name, report, term, at);
            let last = |address: &IpAddr| address.to_string().replace("10.0.0.", "");
            let addresses: Vec<String> = answer.addresses.iter().map(last).collect();
            format!("{name} {}", addresses.join(","))
        };
        lines.iter().map(answer).collect()
    }

    fn offering(lasts: &[u8]) -> AnnouncementReport {
        let offered = lasts.iter().map(|last| IpAddr::from([10, 0, 0, *last])).collect();
        AnnouncementReport { offered, ..Default::default() }
    }

    #[test]
    fn a_busy_server_excuses_a_holder_that_reports_by_requests_for_two_seconds() {
        let mut nodes = Nodes::default();
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let holding =
            AnnouncementReport { held: offering(&[1]).offered, is_request: true, ..offering(&[1]) };
        nodes.handle_report("holder", holding, Some(1), start);
        nodes.handle_report("other", offering(&[1]), Some(1), at(350));
        let moved = (550..9000).step_by(200).find(|millis| {
            nodes.excuse_requests(at(millis - 200), at(*millis));
            !nodes.handle_report("other", offering(&[1]), Some(1), at(*millis)).addresses.is_empty()
        });
        assert_eq!(moved, Some(2550));
    }

    #[test]
    fn an_excused_node_gets_no_further_address() {
        let mut nodes = Nodes::default();
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let request = AnnouncementReport { is_request: true, ..offering(&[1]) };
        nodes.handle_report("dead", request, Some(1), start);
        nodes.handle_report("other", offering(&[1]), Some(1), at(400));
        nodes.excuse_requests(at(400), at(600));
        assert_eq!(
            nodes.handle_report("other", offering(&[1]), Some(1), at(600)).addresses.len(),
            1
        );
    }

    #[test]
    fn few_nodes_stand_by_and_a_vacancy_goes_to_the_next_that_reports() {
        let mut nodes = Nodes::default();
        let start = Instant::now();
        let usual = offering(&[1]);
        let mut stays = |number: u32, report: &AnnouncementReport, millis| {
            let name = number.to_string();
            let now = start + Duration::from_millis(millis);
            let stays = nodes.let_rest(&name, report, now).is_none();
            if stays {
                nodes.handle_report(&name, report.clone(), None, now);
            }
            stays
        };
        assert!((0..1000).filter(|number| stays(*number, &usual, 0)).eq(0..8));
        assert!((2..1000).filter(|number| stays(*number, &usual, 400)).eq(2..8));
        assert!((2..1000).filter(|number| stays(*number, &usual, 600)).eq(2..10));

        let behind = AnnouncementReport { rules_age_ms: Some(9_000), ..usual.clone() };
        assert!((2..1000).filter(|number| stays(*number, &behind, 800)).eq(2..10));
        assert!(stays(20, &usual, 800), "it is the only node that is not behind");
        let current = AnnouncementReport { rules_age_ms: Some(0), ..usual.clone() };
        assert!((30..1000).filter(|number| stays(*number, &usual, 800)).eq(30..37));
        assert!(stays(40, &current, 800), "the others do not say that they are current");
        let holding = AnnouncementReport { held: usual.offered, ..behind.clone() };
        assert!(stays(21, &holding, 800));
        let further = AnnouncementReport { offered: offering(&[1, 2]).offered, ..behind };
        assert!(stays(22, &further, 800));
    }

    #[test]
    fn overdue_node_loses_its_addresses() {
        let (mut nodes, start) = (Nodes::default(), Instant::now());
        let answers = run(
            &mut nodes,
            start,
            Some(1),
            &[
                "0 a 1,2",
                "100 b 1,2",
                "200 a 1,2",
                "300 b 1,2",
                "400 a 1,2",
                "500 b 1,2",
                // All nodes have had time to report, so each gets one address.
                "600 a 1,2",
                "700 b 1,2 2",
                "800 a 1,2 1",
                "900 b 1,2 2",
                "1100 b 1,2 2",
                "1300 b 1,2 2",
                // 501 ms after the last report.
                "1301 b 1,2 2",
                // Node `a` is back, but no address is taken from `b`.
                "1500 a 1,2 1",
                "1501 b 1,2 1,2",
                // Node `b` no longer offers address 1.
                "1600 b 2 1,2",
                "1601 a 1,2",
            ],
        );
        let expected = [
            "a ", "b ", "a ", "b ", "a ", "b ", "a 1", "b 2", "a 1", "b 2", "b 2", "b 2", "b 1,2",
            "a ", "b 1,2", "b 2", "a 1",
        ];
        assert_eq!(answers, expected);
    }

    #[test]
    fn new_leader_keeps_holders_and_knows_who_is_missing() {
        let (mut nodes, start) = (Nodes::default(), Instant::now());
        let lines = ["0 a 1 1", "10 b 1", "200 b 1", "400 b 1", "600 b 1"];
        assert_eq!(run(&mut nodes, start, None, &lines), ["a ", "b ", "b ", "b ", "b "]);
        assert_eq!(run(&mut nodes, start, Some(2), &["700 b 1"]), ["b 1"], "a died before");
        let mut nodes = Nodes::default();
        run(&mut nodes, start, None, &["0 a 1", "10 b 1 1"]);
        assert_eq!(run(&mut nodes, start, Some(2), &["200 a 1", "210 b 1 1"]), ["a ", "b 1"]);
    }

    #[test]
    fn a_node_that_is_behind_loses_its_address_only_to_a_better_node() {
        let address = IpAddr::from([10, 0, 0, 1]);
        let start = Instant::now();
        // The ranges are the seconds in which `a` and `b` are behind, if they report that.
        for (case, lags, b_offers, expected) in [
            ("a falls behind", [Some(10..30), Some(0..0)], true, vec![17]),
            ("a changes its server", [Some(10..16), Some(0..0)], true, vec![]),
            ("b does not offer it", [Some(10..30), Some(0..0)], false, vec![]),
            ("the servers fail", [Some(10..36), Some(12..30)], true, vec![]),
            ("a stays behind after that", [Some(10..50), Some(10..30)], true, vec![37]),
            ("a does not say", [None, Some(0..0)], true, vec![]),
            ("b does not say", [Some(10..30), None], true, vec![]),
        ] {
            let mut nodes = Nodes::default();
            let mut holder = "a";
            let mut moves = Vec::new();
            for millisecond in (0..60_000_u32).step_by(200) {
                let second = millisecond / 1000;
                let now = start + Duration::from_millis(millisecond.into());
                for (name, lag) in ["a", "b"].into_iter().zip(&lags) {
                    let rules_age_ms = lag.as_ref().map(|lag| {
                        if lag.contains(&second) { millisecond - lag.start * 1000 } else { 0 }
                    });
                    let report = AnnouncementReport {
                        offered: (name == "a" || b_offers).then_some(address).into_iter().collect(),
                        held: (name == holder).then_some(address).into_iter().collect(),
                        rules_age_ms,
                        ..AnnouncementReport::default()
                    };
                    let answer = nodes.handle_report(name, report, Some(1), now);
                    if name != holder && answer.addresses.contains(&address) {
                        holder = name;
                        moves.push(second);
                    }
                }
            }
            assert_eq!(moves, expected, "{case}");
            assert_eq!(nodes.holder(address), Some(holder), "{case}");
        }
    }

    #[test]
    fn pause_of_the_server_moves_nothing() {
        let (mut nodes, start) = (Nodes::default(), Instant::now());
        let before = ["0 a 1 1", "10 b 1", "200 a 1 1", "210 b 1"];
        assert_eq!(run(&mut nodes, start, Some(1), &before), ["a 1", "b ", "a 1", "b "]);
        let after = ["2000 b 1", "2010 a 1 1", "2200 b 1"];
        assert_eq!(run(&mut nodes, start, Some(1), &after), ["b ", "a 1", "b "]);
    }
}
