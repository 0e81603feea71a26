//! Alarms: what is wrong with this member, as etcd's Maintenance service reports it.

use std::fmt;

use super::{Inner, Store};

/// Something that is wrong with a member. Alarms end by themselves when the cause does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alarm {
    /// Its disk is full, or it leads and too few voters have free disk space.
    NoSpace,
    /// Its state differs from the majority's: it refuses to serve.
    Corrupt,
    /// The log's fsyncs are repeatedly late.
    SlowDisk,
}

impl fmt::Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Alarm::NoSpace => "alarm:NOSPACE",
            Alarm::Corrupt => "alarm:CORRUPT",
            Alarm::SlowDisk => "the disk of the log is slow",
        })
    }
}

impl Store {
    /// The alarms of this member; none on a healthy one.
    pub fn alarms(&self) -> Vec<Alarm> {
        self.0.alarms()
    }
}

impl Inner {
    pub(super) fn alarms(&self) -> Vec<Alarm> {
        let all = [
            (self.health.is_short_of_space(), Alarm::NoSpace),
            (self.corruption.reason().is_some(), Alarm::Corrupt),
            (self.health.own().slow, Alarm::SlowDisk),
        ];
        all.into_iter().filter(|(is_raised, _)| *is_raised).map(|(_, alarm)| alarm).collect()
    }
}
