//! The faults of a replicated volume. A fault's number fixes its kind and its pauses.

use std::{thread, time::Duration};

use anyhow::{Result, ensure};
use kontiki_base::digest::sha256;

use self::{Harm::*, Role::*};
use super::{COPIES, SOON, on_both, record_of, volume};
use crate::{
    cluster::{Cluster, kubectl},
    guest::{GUESTS, Guest},
    lan, process,
    servers::{self, Member},
};

pub(super) const CHATTR: &str =
    "LD_LIBRARY_PATH=/srv/layers/drbd/usr/lib/x86_64-linux-gnu /srv/layers/drbd/usr/bin/chattr";

/// The file that takes all free space of a disk.
const FILLER: &str = "/filler";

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
    DiskFull(Role),
    FilesLost(Role),
    /// The standby's metadata gets the identifiers of a history that the writer has never had.
    HistoryLost,
    LinkCut,
    /// The link returns, and the next harm comes as soon as the guests have met.
    LinkBack,
    /// The writer acknowledges rows again, so that the standby has something to catch up on.
    WriterGoesOn,
    /// The standby has caught up, and the next harm comes as soon as the record says so.
    CaughtUp,
    /// The writer's node is cordoned, and its pod deleted.
    PodMoves,
}

/// What happens, and which guest has to acknowledge rows while the fault lasts.
pub(super) const KINDS: [(&[Harm], Option<Role>); 28] = [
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
    (&[NoServer(Writer)], Some(Writer)),
    (&[NoServer(Standby), LinkCut], Some(Writer)),
    (&[Pause(Standby)], Some(Writer)),
    (&[DiskFull(Writer)], Some(Standby)),
    (&[DiskFull(Standby)], Some(Writer)),
    (&[DiskFull(Writer), PowerCut(Writer), PowerCut(Standby)], None),
    (&[DiskFull(Standby), PowerCut(Standby), PowerCut(Writer)], None),
    (&[LinkCut, WriterGoesOn, LinkBack, LinkCut], Some(Writer)),
    (&[LinkCut, WriterGoesOn, LinkBack, CaughtUp, Pause(Writer)], Some(Standby)),
    (&[LinkCut, WriterGoesOn, LinkBack, CaughtUp, DiskFails(Standby)], Some(Writer)),
    (&[LinkCut, WriterGoesOn, HistoryLost, PowerCut(Standby)], Some(Writer)),
];

pub(super) struct Fault {
    number: usize,
    pub(super) writer: Guest,
}

impl Fault {
    pub(super) fn new(number: usize, writer: Guest) -> Fault {
        Fault { number, writer }
    }

    pub(super) fn first_with(is_wanted: fn(&Harm) -> bool, writer: Guest) -> Fault {
        let number = KINDS.iter().position(|(harms, _)| harms.iter().any(is_wanted));
        Fault::new(number.expect("a kind has that harm"), writer)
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

    pub(super) fn needs_full_copy(&self) -> bool {
        self.harms().iter().any(|harm| matches!(harm, HistoryLost))
    }

    pub(super) fn guest(&self, role: Role) -> Guest {
        let [one, two] = GUESTS;
        if (one.name == self.writer.name) == (role == Writer) { one } else { two }
    }

    fn server(&self, role: Role) -> impl Iterator<Item = Member> {
        Member::of(self.guest(role)).into_iter()
    }

    /// Inflicts the harms. A guest's power cut or pause also hits its server.
    pub(super) fn inject(&self, cluster: &Cluster) -> Result<()> {
        let pauses = sha256(self.number.to_string());
        for (harm, pause) in self.harms().iter().zip(pauses) {
            thread::sleep(Duration::from_millis(u64::from(pause) * 4));
            self.inflict(cluster, *harm)?;
            match *harm {
                PowerCut(role) => self.server(role).try_for_each(|own| process::kill(own.name))?,
                Pause(role) => self.server(role).try_for_each(|own| own.signal("STOP"))?,
                _ => {}
            }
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
            DiskFull(role) => run(role, &format!("fallocate -l 1T {FILLER} || :; sync -f /")),
            HistoryLost => run(
                Standby,
                &format!(
                    "until grep -q cs:WFConnection /proc/drbd; do sleep 0.2; done
                    dd if=/dev/urandom of=$(echo {COPIES}/*/metadata) bs=8 seek=1 count=4 \
                     conv=notrunc,fsync"
                ),
            ),
            CaughtUp => cluster.wait_every(SOON / 5, "the standby is ready", || {
                let record = record_of(&volume()?)?;
                ensure!(record["standby"] == "ready", "{record}");
                Ok(())
            }),
            FilesLost(role) => run(role, &format!("rm -r {COPIES}/*; sync -f {COPIES}")),
            LinkCut => lan::set_isolated(true),
            LinkBack => {
                lan::set_isolated(false)?;
                // Without the pause, the guest's clock would fall far behind its peer's.
                let has_met = "until grep -q 'ro:Primary/Secondary' /proc/drbd; do sleep 0.2; done";
                run(Writer, has_met)
            }
            WriterGoesOn => cluster.wait_every(2 * SOON, "the writer goes on alone", || {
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
}

/// Ends everything that any fault has done.
pub(super) fn heal(cluster: &Cluster) -> Result<()> {
    lan::set_isolated(false)?;
    lan::end_cuts()?;
    servers::revive()?;
    on_both(GUESTS, |guest| {
        guest.monitor("cont")?;
        guest.wait_for_shell("")?;
        // Services of the system may fail at a boot with a full disk.
        guest.run(&format!(
            "[ -e {FILLER} ] || exit 0
            systemctl is-system-running --wait || :; rm {FILLER}; systemctl reset-failed"
        ))?;
        guest.wait_for_boot("")?;
        let files = format!("find {COPIES} -type f -exec env {CHATTR} -i {{}} +");
        guest.run(&format!("{files} || :; systemctl start kontiki-agent"))
    })?;
    cluster.wait_every(SOON, "all harm is undone", || kubectl("uncordon one two")).map(drop)
}
