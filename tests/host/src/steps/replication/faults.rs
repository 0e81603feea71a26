//! The faults of a replicated volume. A fault's number fixes its kind and its pauses.

use std::{thread, time::Duration};

use anyhow::{Result, ensure};
use kontiki_base::digest::sha256;

use self::{Harm::*, Role::*};
use super::{COPIES, on_both};
use crate::{
    cluster::{Cluster, kubectl},
    guest::{GUESTS, Guest},
    lan,
};

pub(super) const CHATTR: &str =
    "LD_LIBRARY_PATH=/srv/layers/drbd/usr/lib/x86_64-linux-gnu /srv/layers/drbd/usr/bin/chattr";

/// A guest, by what it is before the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Writer,
    Standby,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Harm {
    PowerCut(Role),
    Pause(Role),
    AgentKilled(Role),
    /// The agent starts again, after it was killed.
    AgentBack(Role),
    /// The standby's agent is killed while its promotion waits for the handler, and starts again.
    KilledInPromotion,
    NoServer(Role),
    /// The disk refuses every write to the copy's files, also after a reboot.
    DiskFails(Role),
    FilesLost(Role),
    LinkCut,
    /// The link returns, and the next harm comes as soon as the guests have met.
    LinkBack,
    /// The writer acknowledges rows again, so that the standby has something to catch up on.
    WriterGoesOn,
    /// The writer's node is cordoned, and its pod deleted.
    PodMoves,
}

/// What happens, and which guest has to acknowledge rows while the fault lasts.
pub(super) const KINDS: [(&[Harm], Option<Role>); 17] = [
    (&[PowerCut(Writer)], Some(Standby)),
    (&[PowerCut(Standby)], Some(Writer)),
    (&[LinkCut], Some(Writer)),
    (&[NoServer(Writer), LinkCut], Some(Standby)),
    (&[Pause(Writer)], Some(Standby)),
    (&[DiskFails(Writer)], Some(Standby)),
    (&[DiskFails(Standby)], Some(Writer)),
    (&[PodMoves], Some(Standby)),
    (&[NoServer(Writer), NoServer(Standby), AgentKilled(Writer)], Some(Writer)),
    (&[AgentKilled(Writer), LinkCut, AgentBack(Writer)], None),
    (&[PowerCut(Writer), PowerCut(Standby)], None),
    (&[LinkCut, WriterGoesOn, LinkBack, PowerCut(Writer)], None),
    (&[DiskFails(Writer), PowerCut(Writer), PowerCut(Standby)], None),
    (&[DiskFails(Standby), PowerCut(Standby), PowerCut(Writer)], None),
    (&[FilesLost(Standby), PowerCut(Standby)], Some(Writer)),
    (&[FilesLost(Writer), PowerCut(Writer), PowerCut(Standby)], None),
    (&[PowerCut(Writer), KilledInPromotion], Some(Standby)),
];

pub(super) struct Fault {
    number: usize,
    pub(super) writer: Guest,
}

impl Fault {
    pub(super) fn new(number: usize, writer: Guest) -> Fault {
        Fault { number, writer }
    }

    fn harms(&self) -> &'static [Harm] {
        KINDS[self.number % KINDS.len()].0
    }

    pub(super) fn name(&self) -> String {
        format!("{:?}, and the writer is {}", self.harms(), self.writer.name)
    }

    pub(super) fn survivor(&self) -> Option<Guest> {
        KINDS[self.number % KINDS.len()].1.map(|role| self.guest(role))
    }

    pub(super) fn guest(&self, role: Role) -> Guest {
        let [one, two] = GUESTS;
        if (one.name == self.writer.name) == (role == Writer) { one } else { two }
    }

    pub(super) fn inject(&self, cluster: &Cluster) -> Result<()> {
        let pauses = sha256(self.number.to_string());
        for (harm, pause) in self.harms().iter().zip(pauses) {
            thread::sleep(Duration::from_millis(u64::from(pause) * 4));
            self.inflict(cluster, *harm)?;
        }
        Ok(())
    }

    pub(super) fn inflict(&self, cluster: &Cluster, harm: Harm) -> Result<()> {
        let run = |role: Role, script: &str| self.guest(role).run(script).map(drop);
        match harm {
            PowerCut(role) => {
                self.guest(role).monitor("stop")?;
                self.guest(role).monitor("system_reset")
            }
            Pause(role) => self.guest(role).monitor("stop"),
            AgentKilled(role) => run(
                role,
                "systemctl kill -s KILL kontiki-agent; systemctl stop kontiki-agent
                systemctl reset-failed",
            ),
            AgentBack(role) => run(role, "sleep 8; systemctl start kontiki-agent"),
            KilledInPromotion => run(
                Standby,
                "until [ -p /run/kontiki-drbd/kontiki-pvc-* ]; do sleep 0.1; done
                systemctl kill -s KILL kontiki-agent; systemctl restart kontiki-agent",
            ),
            NoServer(role) => lan::cut_off(self.guest(role).address),
            DiskFails(role) => run(role, &format!("{CHATTR} +i {COPIES}/*/*; sync -f {COPIES}")),
            FilesLost(role) => run(role, &format!("rm -r {COPIES}/*; sync -f {COPIES}")),
            LinkCut => lan::set_isolated(true),
            LinkBack => {
                lan::set_isolated(false)?;
                // Without the pause, the guest's clock would fall far behind its peer's.
                let has_met = "until grep -q 'ro:Primary/Secondary' /proc/drbd; do sleep 0.2; done";
                run(Writer, has_met)
            }
            WriterGoesOn => cluster.wait("the writer goes on alone", || {
                let state = self.writer.run("cat /proc/drbd")?;
                ensure!(state.contains("ds:UpToDate/Outdated"), "it has {state}");
                Ok(())
            }),
            PodMoves => {
                kubectl(&format!("cordon {}", self.writer.name))?;
                kubectl("delete pod db-0 --wait=false").map(drop)
            }
        }
    }

    /// Ends everything that the fault has done.
    pub(super) fn heal(&self) -> Result<()> {
        lan::set_isolated(false)?;
        lan::end_cuts()?;
        kubectl(&format!("uncordon {}", self.writer.name))?;
        on_both(GUESTS, |guest| {
            guest.monitor("cont")?;
            guest.wait_for_boot("")?;
            let files = format!("find {COPIES} -type f -exec env {CHATTR} -i {{}} +");
            guest.run(&format!("{files} || :; systemctl start kontiki-agent"))
        })
        .map(drop)
    }
}
