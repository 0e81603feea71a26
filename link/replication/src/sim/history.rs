//! All writes of all pods. Each builds on what its pod has read, so together they form a tree.

use super::{Ticks, world::Violation};

/// The contents of a volume, named by the last write to it.
pub(super) type Contents = usize;

pub(super) struct History {
    /// For each write, the contents that it has changed. The first entry is the empty volume.
    parents: Vec<Contents>,
    acknowledged: Contents,
    acknowledged_at: Ticks,
    longest_pause: Ticks,
}

impl History {
    pub(super) fn new() -> History {
        History { parents: vec![0], acknowledged: 0, acknowledged_at: 0, longest_pause: 0 }
    }

    pub(super) fn write(&mut self, parent: Contents) -> Contents {
        self.parents.push(parent);
        self.parents.len() - 1
    }

    /// Tells a pod that its write has succeeded.
    pub(super) fn acknowledge(&mut self, write: Contents, now: Ticks) -> Result<(), Violation> {
        // A write that both copies have can be reported after a takeover, if a disk has held it.
        if self.includes(self.acknowledged, write) {
            return Ok(());
        }
        self.check(write)?;
        // The time until the first write is the pod's first start.
        if self.acknowledged != 0 {
            self.longest_pause = self.longest_pause(now);
        }
        self.acknowledged = write;
        self.acknowledged_at = now;
        Ok(())
    }

    /// Fails unless the contents include every acknowledged write.
    pub(super) fn check(&self, contents: Contents) -> Result<(), Violation> {
        if self.includes(contents, self.acknowledged) { Ok(()) } else { Err(Violation::LostWrite) }
    }

    fn includes(&self, mut contents: Contents, write: Contents) -> bool {
        while contents > write {
            contents = self.parents[contents];
        }
        contents == write
    }

    pub(super) fn longest_pause(&self, now: Ticks) -> Ticks {
        self.longest_pause.max(self.current_pause(now))
    }

    pub(super) fn current_pause(&self, now: Ticks) -> Ticks {
        now - self.acknowledged_at
    }
}
