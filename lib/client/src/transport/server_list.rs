//! The servers of a cluster, and the order in which a client tries them.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

use parking_lot::RwLock;

use crate::ClusterSize;

/// What a node's heartbeats say about a server, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    Answering,
    /// It does not answer, but that may be the fault of this node, or of load on all servers.
    Late,
    /// It has not answered for seconds, while others did.
    Silent,
}

/// The standing of each `host:port` to which a node sends heartbeats.
pub type Standings = BTreeMap<String, Standing>;

/// The `host:port` of every server. Shared, and replaceable during requests.
#[derive(Clone, Debug)]
pub struct ServerList {
    state: Arc<RwLock<State>>,
    /// Connections are probed less often in large clusters.
    pub size: ClusterSize,
}

#[derive(Debug, Default)]
struct State {
    servers: Vec<String>,
    current: Option<String>,
    standings: Standings,
    /// Orders the other servers. It changes with each move, so that the clients of a lost server
    /// spread over the remaining ones, while the requests of one client agree.
    shuffle: RandomState,
    /// Chooses the home. It never changes, so a new server takes only its share of the clients.
    affinity: RandomState,
}

impl State {
    fn in_order(&self) -> Vec<String> {
        let mut servers = self.servers.clone();
        if servers.len() > 1 {
            servers.sort_by_key(|server| {
                let standing = self.standings.get(server).copied();
                let is_silent = standing == Some(Standing::Silent);
                let is_other = self.current.as_ref() != Some(server);
                let lot = self.shuffle.hash_one(server);
                (standing.is_none() && is_other, is_silent, is_other, standing, lot)
            });
        }
        servers
    }

    fn home(&self) -> Option<String> {
        let rank = |server: &&String| {
            (self.standings.contains_key(*server), self.affinity.hash_one(server))
        };
        self.servers.iter().max_by_key(rank).cloned()
    }

    fn move_to(&mut self, server: &str) {
        if self.current.as_deref() != Some(server) {
            self.current = Some(server.to_owned());
            self.shuffle = RandomState::new();
        }
    }

    /// Makes the first server the current one, after the current one was removed or fell silent.
    fn settle(&mut self) {
        if let Some(first) = self.in_order().first() {
            self.move_to(first);
        }
    }
}

impl ServerList {
    /// A list whose first server is chosen at random, to spread clients.
    pub fn new(servers: Vec<String>) -> ServerList {
        let mut state = State { servers, ..State::default() };
        state.current = state.home();
        ServerList { state: Arc::new(RwLock::new(state)), size: ClusterSize::default() }
    }

    pub fn servers(&self) -> Vec<String> {
        self.state.read().servers.clone()
    }

    /// Replaces the list. An empty one is ignored, since no request could succeed with it.
    pub fn update(&self, servers: Vec<String>) {
        if !servers.is_empty() {
            let mut state = self.state.write();
            state.servers = servers;
            state.settle();
        }
    }

    pub(super) fn has_only_one(&self) -> bool {
        self.state.read().servers.len() == 1
    }

    /// Returns all servers, the current one first.
    pub(super) fn in_order(&self) -> Vec<String> {
        self.state.read().in_order()
    }

    /// Returns the server that this client uses while all are well.
    pub(super) fn home(&self) -> Option<String> {
        self.state.read().home()
    }

    pub(super) fn prefer(&self, server: &str) {
        self.state.write().move_to(server);
    }

    /// Moves on to the next server, unless another request has done so already.
    pub(super) fn leave(&self, server: &str) {
        let mut state = self.state.write();
        if let [first, next, ..] = &state.in_order()[..]
            && first == server
        {
            state.move_to(next);
        }
    }

    /// Returns `None` for an address that gets no heartbeats, such as that of a load balancer.
    pub(super) fn standing(&self, server: &str) -> Option<Standing> {
        self.state.read().standings.get(server).copied()
    }

    pub(super) fn set_standings(&self, standings: Standings) {
        let mut state = self.state.write();
        state.standings = standings;
        state.settle();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{Standing::*, *};

    fn names(letters: &str) -> Vec<String> {
        letters.chars().map(String::from).collect()
    }

    #[test]
    fn the_current_server_stays_first_until_it_is_removed() {
        let list = ServerList::new(names("abc"));
        list.prefer("c");
        for letters in ["", "dcba", "ca"] {
            list.update(names(letters));
            assert_eq!(list.in_order()[0], "c");
        }
        list.update(names("d"));
        assert_eq!(list.in_order(), ["d"]);
    }

    #[test]
    fn a_late_server_is_kept_and_a_silent_one_is_left() {
        let list = ServerList::new(names("abcj"));
        list.prefer("a");
        for (standings, expected) in [
            ([Late, Late, Answering], "acbj"),
            ([Silent, Late, Answering], "cbaj"),
            ([Answering, Late, Answering], "cabj"),
        ] {
            list.set_standings(names("abc").into_iter().zip(standings).collect());
            assert_eq!(list.in_order().concat(), expected);
            assert_ne!(list.home().unwrap(), "j");
        }
    }

    #[test]
    fn the_clients_of_a_lost_server_go_to_all_others_and_move_once() {
        let successor = |_| {
            let list = ServerList::new(names("abc"));
            list.prefer("a");
            let next = list.in_order().remove(1);
            list.leave("a");
            list.leave("a");
            assert_eq!(list.in_order()[0], next);
            next
        };
        assert_eq!((0..100).map(successor).collect::<BTreeSet<_>>().len(), 2);
    }

    #[test]
    fn a_new_server_moves_no_home_between_the_old_ones() {
        let home_after_growth = |_| {
            let list = ServerList::new(names("ab"));
            let before = list.home().unwrap();
            list.update(names("cab"));
            let after = list.home().unwrap();
            assert!(after == before || after == "c");
            after
        };
        assert_eq!((0..200).map(home_after_growth).collect::<BTreeSet<_>>().len(), 3);
    }
}
