//! Which hosts are restarted, in which order, and why others are not. Pure.

use anyhow::{Result, bail, ensure};
use kontiki_membership::join::wire::MemberStatusList;

use super::preflight::release_numbers;
use crate::wire::{Binary, HostState};

/// For hosts that take no orders.
const BY_HAND: &str = "earlier releases take no orders: install the package there and restart the \
                       service by hand, one host after the other, servers first";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Server,
    Agent,
}

/// A server or an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Host {
    pub(super) name: String,
    pub(super) role: Role,
}

/// What has come of an order for a host.
#[derive(Clone, Debug)]
pub(super) enum Response {
    State(Box<HostState>),
    Failed(String),
    /// It has not confirmed the order.
    Silent,
    /// It was not asked.
    NotReady,
}

impl Response {
    pub(super) fn state(&self) -> Result<&HostState> {
        match self {
            Response::State(state) => Ok(state),
            Response::Failed(problem) => bail!("{problem}"),
            Response::Silent => bail!("it does not answer"),
            Response::NotReady => bail!("its node is not ready"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Forward,
    Back,
}

/// All hosts, in the order of their restarts.
pub(super) struct Plan {
    hosts: Vec<(Host, Response)>,
    direction: Direction,
    leader: Option<String>,
    voters: usize,
    cluster_version: u32,
    /// When the last upgrade began.
    last: String,
}

/// The name of the member that leads.
pub(super) fn leader(members: &MemberStatusList) -> Option<String> {
    members.members.iter().find(|one| one.leader).map(|one| one.member.name.clone())
}

/// Whether all members understand the same formats.
pub(super) fn have_one_level(members: &MemberStatusList) -> bool {
    let mut levels = members.members.iter().filter_map(|one| Some(one.report.as_ref()?.version));
    levels.next().is_none_or(|first| levels.all(|level| level == first))
}

/// Sorts hosts. Agents are never newer than servers, and the leader goes last: so leadership moves once.
pub(super) fn rank(host: &Host, direction: Direction, leader: Option<&str>) -> (bool, bool) {
    let first = if direction == Direction::Forward { Role::Server } else { Role::Agent };
    (host.role != first, leader == Some(&host.name))
}

impl Plan {
    pub(super) fn new(
        mut hosts: Vec<(Host, Response)>,
        direction: Direction,
        members: &MemberStatusList,
    ) -> Plan {
        let leader = leader(members);
        hosts
            .sort_by_key(|(host, _)| (rank(host, direction, leader.as_deref()), host.name.clone()));
        let states = hosts.iter().filter_map(|(_, answer)| answer.state().ok());
        let last = states.map(|state| state.upgrade.clone()).max().unwrap_or_default();
        let voters = members.members.iter().filter(|one| one.member.voter).count();
        Plan { hosts, direction, leader, voters, cluster_version: members.cluster_version, last }
    }

    /// The hosts that have answered.
    pub(super) fn states(&self) -> impl Iterator<Item = (&Host, &HostState)> {
        self.hosts.iter().filter_map(|(host, answer)| Some((host, answer.state().ok()?)))
    }

    /// The hosts that get another binary, with it.
    pub(super) fn moves(&self) -> impl Iterator<Item = (&Host, &Binary)> {
        self.states().filter_map(|(host, state)| Some((host, self.target(state)?)))
    }

    fn target<'a>(&self, state: &'a HostState) -> Option<&'a Binary> {
        match self.direction {
            Direction::Forward => state.next.as_ref(),
            // Other hosts keep the binary from before an earlier upgrade.
            Direction::Back => state.previous.as_ref().filter(|_| state.upgrade == self.last),
        }
    }

    /// Returns the name of this upgrade. The last upgrade's name is reused if that upgrade was
    /// interrupted or installed the same binary on other hosts. Otherwise the name is the current
    /// time, adjusted to sort last even if the clock is wrong.
    pub(super) fn name(&self, now: &str) -> String {
        let is_ahead = |state: &HostState| {
            state.upgrade == self.last
                && state.previous.is_some()
                && self.moves().any(|(_, next)| next.digest == state.running.digest)
        };
        if self.states().any(|(_, state)| state.on_trial || is_ahead(state)) {
            return self.last.clone();
        }
        if now > self.last.as_str() { now.to_owned() } else { format!("{}+", self.last) }
    }

    pub(super) fn table(&self) -> Vec<Vec<String>> {
        let head = ["HOST", "ROLE", "RUNS", "GETS", "ACTION"].map(str::to_owned).to_vec();
        let row = |(host, answer): &(Host, Response)| {
            let role = match host.role {
                Role::Server if self.leader.as_ref() == Some(&host.name) => "leader",
                Role::Server => "server",
                Role::Agent => "agent",
            };
            let state = answer.state().ok();
            let (runs, gets) = (state.map(|s| &s.running), state.and_then(|s| self.target(s)));
            let action = match (answer.state(), gets) {
                (Err(problem), _) => format!("none: {problem}"),
                (Ok(_), None) => "none".to_owned(),
                (Ok(_), Some(Binary { problem: Some(_), .. })) => "none: broken binary".to_owned(),
                (Ok(_), Some(_)) if self.direction == Direction::Forward && runs == gets => {
                    "commit".to_owned()
                }
                (Ok(_), Some(_)) => "restart".to_owned(),
            };
            let cell = |binary: Option<&Binary>| binary.map_or("-".to_owned(), Binary::to_string);
            vec![host.name.clone(), role.to_owned(), cell(runs), cell(gets), action]
        };
        [head].into_iter().chain(self.hosts.iter().map(row)).collect()
    }

    /// What the operator should know before the restarts.
    pub(super) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.voters < 3 && self.moves().any(|(host, _)| host.role == Role::Server) {
            let note = "With fewer than three voters the API is unavailable while one restarts.";
            notes.push(note.to_owned());
        }
        for (host, state) in self.states().filter(|(_, state)| state.next.is_some()) {
            if let Some(failure) = &state.failure {
                notes.push(format!("The last new binary on {} has failed: {failure}", host.name));
            }
        }
        notes
    }

    /// The numbers of the oldest release that a server runs, if hosts get a new binary.
    pub(super) fn upgraded_release(&self) -> Option<Vec<u32>> {
        if self.direction == Direction::Back || self.moves().next().is_none() {
            return None;
        }
        let servers = self.states().filter(|(host, _)| host.role == Role::Server);
        servers.map(|(_, state)| release_numbers(&state.running.release)).min()
    }

    /// Fails if a server takes no orders, or cannot go back.
    pub(super) fn check_servers(&self) -> Result<()> {
        self.check_answers(Role::Server, "nothing was restarted")?;
        for (host, state) in self.states().filter(|(host, _)| host.role == Role::Server) {
            let goes_back = self.direction == Direction::Back && self.target(state).is_some();
            ensure!(
                !goes_back || state.previous_level >= self.cluster_version,
                "{} cannot go back: its previous binary understands cluster version {}, and the \
                 cluster has {}; restore a backup from before the upgrade instead",
                host.name,
                state.previous_level,
                self.cluster_version
            );
        }
        Ok(())
    }

    /// Fails if agents were left out.
    pub(super) fn check_agents(&self) -> Result<()> {
        self.check_answers(Role::Agent, "some agents were left out")
    }

    fn check_answers(&self, role: Role, consequence: &str) -> Result<()> {
        let hosts = || self.hosts.iter().filter(|(host, _)| host.role == role);
        let problem = |(host, answer): &(Host, Response)| {
            Some(format!("{}: {}", host.name, answer.state().err()?))
        };
        let mut problems: Vec<String> = hosts().filter_map(problem).collect();
        if hosts().any(|(_, answer)| matches!(answer, Response::Silent)) {
            problems.push(BY_HAND.to_owned());
        }
        ensure!(problems.is_empty(), "{consequence}: {}", problems.join("; "));
        Ok(())
    }

    /// Fails if a host cannot run the binary that it would get.
    pub(super) fn check_binaries(&self) -> Result<()> {
        for (host, binary) in self.moves() {
            if let Some(problem) = &binary.problem {
                bail!("the binary {:.8} on {} is broken: {problem}", binary.digest, host.name);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests;
