//! Compares the servers by their answers to heartbeats. Does no I/O.
//!
//! A server's silence counts only for beats in which others have answered. So neither an outage of
//! this node, nor load on all servers, nor the order in which they recover counts against anyone.

use std::{collections::BTreeMap, time::Duration};

use kontiki_client::{Standing, Standings};

/// How long a server may be silent while a majority answers.
const BESIDE_MAJORITY_MAX: Duration = Duration::from_secs(3);
/// How long it may be silent while any server answers. The rest of the quorum may be out of this
/// node's reach only.
const BESIDE_ANY_MAX: Duration = Duration::from_secs(8);
/// One beat without an answer may be jitter, so it never makes a server silent.
const MISSED_BEATS_MIN: u32 = 2;

#[derive(Default)]
struct Silence {
    has_answered: bool,
    has_stalled: bool,
    missed_beats: u32,
    beside_majority: u32,
    beside_any: u32,
}

impl Silence {
    fn standing(&self, interval: Duration) -> Standing {
        let exceeds = |beats: u32, limit| beats >= MISSED_BEATS_MIN && interval * beats >= limit;
        if exceeds(self.beside_majority, BESIDE_MAJORITY_MAX)
            || exceeds(self.beside_any, BESIDE_ANY_MAX)
        {
            Standing::Silent
        } else if self.missed_beats >= MISSED_BEATS_MIN {
            Standing::Late
        } else {
            Standing::Answering
        }
    }
}

/// The beats that each server has missed since its last answer.
#[derive(Default)]
pub(super) struct Silences(BTreeMap<String, Silence>);

impl Silences {
    pub(super) fn record_answer(&mut self, server: &str) {
        if let Some(silence) = self.0.get_mut(server) {
            *silence = Silence { has_answered: true, ..Silence::default() };
        }
    }

    /// Records an answer of a server that serves no requests.
    pub(super) fn record_stall(&mut self, server: &str) {
        if let Some(silence) = self.0.get_mut(server) {
            silence.has_stalled = true;
        }
    }

    /// Ends a beat. `has_majority` says whether a majority of the voters has answered during it.
    pub(super) fn end_beat(
        &mut self,
        servers: &[String],
        interval: Duration,
        has_majority: bool,
    ) -> Standings {
        self.0.retain(|server, _| servers.contains(server));
        let has_any = self.0.values().any(|silence| silence.has_answered);
        // Load that stalls most servers must not drive all nodes to the last one.
        let most_stall =
            self.0.values().filter(|silence| silence.has_stalled).count() > servers.len() / 2;
        let mut standings = Standings::new();
        for server in servers {
            let unheard = Silence { missed_beats: MISSED_BEATS_MIN, ..Silence::default() };
            let silence = self.0.entry(server.clone()).or_insert(unheard);
            if !silence.has_answered {
                silence.missed_beats += 1;
                silence.beside_majority += u32::from(has_majority);
                silence.beside_any += u32::from(has_any);
            }
            if most_stall && silence.has_stalled {
                silence.beside_any = 0;
            }
            standings.insert(server.clone(), silence.standing(interval));
            silence.has_answered = false;
            silence.has_stalled = false;
        }
        standings
    }
}

#[cfg(test)]
mod tests {
    use super::{Standing::*, *};

    #[test]
    fn a_server_is_silent_only_beside_others_that_answer() {
        // Each row has the interval, the servers that answer for a number of beats, and what
        // becomes of `a`. A capital letter answers that it is stalled.
        for (millis, phases, expected) in [
            (500, &[("bc", 1)][..], Answering),
            (500, &[("bc", 5)], Late),
            (500, &[("bc", 6)], Silent),
            (500, &[("bc", 6), ("", 9)], Silent),
            (500, &[("bc", 6), ("a", 1)], Answering),
            (500, &[("", 600), ("bc", 5)], Late),
            (500, &[("bc", 5), ("abc", 1), ("bc", 5)], Late),
            (500, &[("b", 15)], Late),
            (500, &[("b", 16)], Silent),
            (500, &[("Abc", 6)], Silent),
            (500, &[("Ab", 16)], Silent),
            (500, &[("ABc", 600)], Late),
            (500, &[("Ac", 15), ("ABc", 1), ("Ac", 15)], Late),
            (4000, &[("", 9), ("bc", 1)], Late),
            (4000, &[("bc", 2)], Silent),
        ] {
            let servers = ["a", "b", "c"].map(str::to_owned);
            let interval = Duration::from_millis(millis);
            let mut silences = Silences::default();
            let mut standings = silences.end_beat(&servers, interval, false);
            assert_eq!(standings["a"], Late);
            for (answering, beats) in [("abc", 1)].iter().chain(phases) {
                for _ in 0..*beats {
                    let serving = answering.matches(char::is_lowercase);
                    serving.clone().for_each(|name| silences.record_answer(name));
                    for name in answering.matches(char::is_uppercase) {
                        silences.record_stall(&name.to_lowercase());
                    }
                    standings = silences.end_beat(&servers, interval, serving.count() > 1);
                }
            }
            assert_eq!(standings["a"], expected, "{millis} ms, {phases:?}");
        }
    }
}
