//! Targets are roles. They become hosts when their step begins.

use std::fmt;

use rand::{rngs::StdRng, seq::SliceRandom};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Target {
    Leader,
    Follower,
    /// The largest minority, with the leader.
    Minority,
    /// The smallest majority.
    Majority,
    Servers,
    Worker,
    Workers,
    /// All servers and workers.
    Hosts,
}

impl Target {
    pub(crate) fn is_worker(self) -> bool {
        matches!(self, Target::Worker | Target::Workers)
    }

    pub(crate) fn is_one_host(self) -> bool {
        matches!(self, Target::Leader | Target::Follower | Target::Worker)
    }

    /// Chooses the hosts for this target. `candidates` are the workers for a worker target, and the
    /// servers otherwise.
    pub(crate) fn resolve(
        self,
        candidates: &[String],
        leader: &str,
        random: &mut StdRng,
    ) -> Vec<String> {
        let mut hosts = candidates.to_vec();
        hosts.shuffle(random);
        match self {
            Target::Leader | Target::Minority => hosts.sort_by_key(|host| host != leader),
            Target::Follower => hosts.retain(|host| host != leader),
            _ => {}
        }
        hosts.truncate(match self {
            Target::Leader | Target::Follower | Target::Worker => 1,
            Target::Minority => candidates.len() / 2,
            Target::Majority => candidates.len() / 2 + 1,
            Target::Servers | Target::Workers | Target::Hosts => candidates.len(),
        });
        hosts
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn roles_become_hosts() {
        let servers = ["s1", "s2", "s3", "s4", "s5"].map(str::to_owned);
        for seed in 0..20 {
            let resolve = |target: Target| {
                let hosts = target.resolve(&servers, "s2", &mut StdRng::seed_from_u64(seed));
                (hosts.len(), hosts.contains(&servers[1]))
            };
            assert_eq!(resolve(Target::Leader), (1, true));
            assert_eq!(resolve(Target::Follower), (1, false));
            assert_eq!(resolve(Target::Minority), (2, true));
            assert_eq!(resolve(Target::Majority).0, 3);
            assert_eq!(resolve(Target::Servers), (5, true));
        }
    }
}
