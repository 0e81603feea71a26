//! What DRBD does in Debian's kernel, where the arbiter of replicated volumes relies on it or has
//! to guard against it. The model in `link/replication` must agree with these answers.

use anyhow::{Context, Result, ensure};

use crate::{
    cluster::Cluster,
    guest::{GUESTS, Guest, SERVER, WORKER},
};

const FUNCTIONS: &str = include_str!("drbd.sh");
/// Each case begins with this guest as the primary, and both copies in sync.
const WRITER: Guest = SERVER;
const STANDBY: Guest = WORKER;
const IN_SYNC: &str = "Connected Primary/Secondary UpToDate/UpToDate";
const HELD: &str = "WFConnection Primary/Unknown UpToDate/DUnknown";
const ALONE: &str = "WFConnection Primary/Unknown UpToDate/Outdated acknowledged";
/// The exit code by which a handler reports that the peer is fenced.
const FENCED: &str = "echo 7 > answer";
const DIGEST: &str = "sha256sum < disk/image";

type Case = (&'static str, fn(&Pair<'_>) -> Result<()>);

const CASES: [Case; 11] = [
    ("a writer goes on alone if its handler agrees", goes_on_alone),
    ("a held writer resumes when its peer is back", resumes_with_peer),
    ("a rebooted standby takes over, and the loser's held write looks successful", takeover),
    ("a failed disk is left behind without the handler, unless errors are held", passed_errors),
    ("a standby whose errors are held is given up like a lost one", stalled_standby),
    ("a writer whose errors are held completes nothing, and can be removed", stalled_writer),
    ("a held write succeeds when a rebooted peer connects", meets_rebooted_peer),
    ("an inconsistent peer is left without the handler", inconsistent_peer),
    ("an empty flush does not wait for the peer", empty_flush),
    ("each write reaches the disk without a flush", synchronous_writes),
    // Only a reboot ends this one.
    ("an empty flush that meets the loss of the peer never ends", lost_flush),
];

pub(super) fn check(cluster: &Cluster) -> Result<()> {
    let pair = Pair(cluster);
    for guest in GUESTS {
        guest.start(&cluster.image)?;
        guest.add_layer("drbd")?;
        guest.run(&format!("cat > /srv/drbd.sh <<'END'\n{FUNCTIONS}END"))?;
        pair.run(guest, "[ -e /dev/mapper/image ] || prepare")?;
    }
    for (name, case) in CASES {
        pair.renew().and_then(|()| case(&pair)).context(name)?;
        cluster.progress.log(name);
    }
    pair.run(STANDBY, "down; tool nft flush ruleset")?;
    let boot = WRITER.boot_id()?;
    WRITER.run("sync -f /srv")?;
    WRITER.monitor("system_reset")?;
    WRITER.wait_for_boot(&boot)
}

fn goes_on_alone(pair: &Pair<'_>) -> Result<()> {
    pair.run(WRITER, FENCED)?;
    pair.run(STANDBY, "disconnect")?;
    pair.after(WRITER, "write", ALONE)?;
    pair.expect(WRITER, "cat calls", "fence-peer")?;
    // The metadata remembers that the peer is behind, so the next promotion skips the handler.
    pair.expect(WRITER, "down; up; : > calls; drbd primary 0; connect; cat calls", "")?;
    pair.run(STANDBY, "connect --discard-my-data")?;
    pair.wait_until_equal(WRITER)
}

fn resumes_with_peer(pair: &Pair<'_>) -> Result<()> {
    pair.hold_a_write()?;
    pair.run(STANDBY, "connect")?;
    pair.wait_until_equal(WRITER)
}

fn takeover(pair: &Pair<'_>) -> Result<()> {
    pair.hold_a_write()?;
    pair.expect(STANDBY, "down; up; drbd dstate 0", "Consistent/DUnknown")?;
    pair.expect(STANDBY, "drbd primary 0 2>/dev/null || echo refused", "refused")?;
    pair.after(
        STANDBY,
        &format!("{FENCED}; drbd primary 0; write; connect"),
        "StandAlone Primary/Unknown UpToDate/Outdated acknowledged",
    )?;
    // The two primaries have refused each other, and the loser still holds its write.
    pair.after(WRITER, ":", "StandAlone Primary/Unknown UpToDate/DUnknown")?;
    pair.after(
        WRITER,
        "drbd resume-io 0",
        "StandAlone Primary/Unknown UpToDate/DUnknown acknowledged",
    )?;
    pair.run(WRITER, "drbd secondary 0")?;
    pair.rejoin_loser()
}

fn passed_errors(pair: &Pair<'_>) -> Result<()> {
    pair.run(STANDBY, "let_errors_pass; fill_disk")?;
    pair.after(WRITER, "write", "Connected Primary/Secondary UpToDate/Diskless acknowledged")?;
    pair.expect(WRITER, "cat calls", "")
}

fn stalled_standby(pair: &Pair<'_>) -> Result<()> {
    pair.run(STANDBY, "fill_disk")?;
    pair.after(WRITER, "write", HELD)?;
    pair.expect(WRITER, "sleep 2; state; cat calls", &format!("{HELD} fence-peer"))?;
    pair.run(STANDBY, "mend_disk")?;
    pair.wait_until_equal(WRITER)
}

fn stalled_writer(pair: &Pair<'_>) -> Result<()> {
    // A short fault costs only a pause.
    pair.expect(WRITER, "fill_disk; write; sleep 8; state", IN_SYNC)?;
    pair.run(WRITER, "mend_disk")?;
    pair.wait_until_equal(WRITER)?;

    pair.expect(WRITER, "fill_disk; write; sleep 2; stall_metadata; state", IN_SYNC)?;
    pair.after(
        STANDBY,
        &format!("disconnect; {FENCED}; drbd primary 0; write"),
        "StandAlone Primary/Unknown UpToDate/Outdated acknowledged",
    )?;
    pair.run(WRITER, "[ ! -e acknowledged ]; let_errors_pass; down; mend_disk; up")?;
    pair.rejoin_loser()
}

fn meets_rebooted_peer(pair: &Pair<'_>) -> Result<()> {
    pair.hold_a_write()?;
    pair.run(STANDBY, "down; up; connect")?;
    pair.0.wait("the handshake is aborted", || {
        pair.run(WRITER, "dmesg | grep 'can not thaw IO'; [ -e acknowledged ]")
    })?;
    Ok(())
}

fn inconsistent_peer(pair: &Pair<'_>) -> Result<()> {
    pair.run(STANDBY, "drbd pause-sync 0; drbd invalidate 0")?;
    pair.after(WRITER, ":", "PausedSyncS Primary/Secondary UpToDate/Inconsistent")?;
    pair.run(STANDBY, "disconnect")?;
    pair.after(WRITER, "write", "WFConnection Primary/Unknown UpToDate/Inconsistent acknowledged")?;
    pair.expect(WRITER, "cat calls", "")
}

fn empty_flush(pair: &Pair<'_>) -> Result<()> {
    pair.after(WRITER, "write", &format!("{IN_SYNC} acknowledged"))?;
    pair.run(STANDBY, "drop_packets")?;
    pair.expect(WRITER, "sync -d /dev/drbd0; write; sleep 1; state", IN_SYNC)
}

fn synchronous_writes(pair: &Pair<'_>) -> Result<()> {
    // The first writes allocate blocks, which the journal may flush for its own reasons.
    pair.run(WRITER, "flushes_for_writes 50")?;
    let flushes: u32 = pair.run(WRITER, "flushes_for_writes 50")?.parse()?;
    ensure!(flushes >= 50, "50 writes have caused {flushes} flushes");
    let script = "chattr -S disk/image; flushes_for_writes 50; chattr +S disk/image";
    let flushes: u32 = pair.run(WRITER, script)?.parse()?;
    ensure!(flushes < 25, "without the attribute, 50 writes have caused {flushes} flushes");
    Ok(())
}

fn lost_flush(pair: &Pair<'_>) -> Result<()> {
    let flush = "(sync -d /dev/drbd0 && touch flushed) > flush.log 2>&1 &";
    pair.run(WRITER, &format!("dmsetup suspend --nolockfs image-mirror; {flush} sleep 2"))?;
    pair.run(STANDBY, "disconnect")?;
    pair.after(WRITER, ":", HELD)?;
    let release = "dmsetup resume image-mirror; sleep 2; drbd resume-io 0; write";
    pair.after(WRITER, release, &format!("{HELD} acknowledged"))?;
    pair.expect(WRITER, "sleep 2; [ ! -e flushed ]; grep -o 'ap:[0-9]*' /proc/drbd", "ap:1")
}

/// The device on both guests.
struct Pair<'a>(&'a Cluster);

impl Pair<'_> {
    fn renew(&self) -> Result<()> {
        GUESTS.into_iter().try_for_each(|guest| self.run(guest, "mend_disk; down").map(drop))?;
        GUESTS.into_iter().try_for_each(|guest| self.run(guest, "renew").map(drop))?;
        self.after(WRITER, ":", "Connected Secondary/Secondary Inconsistent/Inconsistent")?;
        self.after(WRITER, "drbd new-current-uuid 0 --clear-bitmap; drbd primary 0", IN_SYNC)
    }

    /// Disconnects the standby, and begins a write that is held.
    fn hold_a_write(&self) -> Result<()> {
        self.run(STANDBY, "disconnect")?;
        self.after(WRITER, ":", HELD)?;
        self.expect(WRITER, "write; sleep 2; state; cat calls", &format!("{HELD} fence-peer"))
    }

    /// Connects the former writer after a takeover, and checks that it gets the winner's data.
    fn rejoin_loser(&self) -> Result<()> {
        let winners = self.run(STANDBY, DIGEST)?;
        self.run(WRITER, "connect --discard-my-data")?;
        self.run(STANDBY, "connect")?;
        self.wait_until_equal(STANDBY)?;
        self.expect(WRITER, DIGEST, &winners)
    }

    /// Waits until the primary's write has succeeded, and both images have the same data.
    fn wait_until_equal(&self, primary: Guest) -> Result<()> {
        self.after(primary, ":", &format!("{IN_SYNC} acknowledged"))?;
        self.expect(STANDBY, DIGEST, &self.run(WRITER, DIGEST)?)
    }

    /// Runs a script, and waits for a state.
    fn after(&self, guest: Guest, script: &str, state: &str) -> Result<()> {
        self.run(guest, script)?;
        self.0.wait(&format!("{}: {state}", guest.name), || self.expect(guest, "state", state))
    }

    fn expect(&self, guest: Guest, script: &str, expected: &str) -> Result<()> {
        let output = self.run(guest, script)?;
        let is_expected = output.split_whitespace().eq(expected.split_whitespace());
        ensure!(is_expected, "{}# {script}\n{output}\ninstead of\n{expected}", guest.name);
        Ok(())
    }

    fn run(&self, guest: Guest, script: &str) -> Result<String> {
        let peer = if guest.name == WRITER.name { STANDBY } else { WRITER };
        let addresses = format!("here={} there={}", guest.address, peer.address);
        guest.run(&format!("{addresses}; . /srv/drbd.sh; {script}"))
    }
}
