//! An emulated machine, and the shell in it.

use std::{
    fs,
    io::{self, BufRead, BufReader, Write},
    net::{SocketAddr, TcpStream},
    os::unix::net::UnixStream,
    path::Path,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result, bail, ensure};
use kontiki_testkit::Wait;

use crate::{image, lan, process};

/// The timeout for waits and commands in guests. It only keeps a failing test from hanging.
pub(crate) const LIMIT: Duration = Duration::from_secs(900);

/// QEMU's machine options. With `-icount`, the guest's clock advances one nanosecond per
/// instruction, so slow emulation does not trigger timeouts in the guest. The CPU is the oldest
/// supported model plus AES. AVX is left off, because emulating it is slower than the fallback
/// code.
const MACHINE: &str = "-accel tcg,tb-size=1024 -icount shift=0 -cpu Nehalem,+aes,+pclmulqdq -m 3072 \
    -machine q35,sata=off,smbus=off,i8042=off -nodefaults -display none -device virtio-rng-pci";
/// The kernel command line. It disables features that would only slow the emulation down.
const KERNEL: &str = "console=ttyS0 quiet mitigations=off nokaslr norandmaps init_on_alloc=0 \
    cryptomgr.notests nowatchdog tsc=reliable no_timer_check";
/// The directory in the image that holds packages which are not installed.
const LAYERS: &str = "/srv/layers";

#[derive(Clone, Copy)]
pub(crate) struct Guest {
    pub(crate) name: &'static str,
    pub(crate) address: &'static str,
    mac: &'static str,
    /// The name of Kontiki's systemd unit.
    pub(crate) unit: &'static str,
}

pub(crate) const SERVER: Guest =
    Guest { name: "one", address: "10.99.0.11", mac: "52:54:00:00:00:11", unit: "kontiki" };
pub(crate) const WORKER: Guest =
    Guest { name: "two", address: "10.99.0.12", mac: "52:54:00:00:00:12", unit: "kontiki-agent" };
pub(crate) const GUESTS: [Guest; 2] = [SERVER, WORKER];
/// A third guest, which runs only while a copy of a volume needs another node.
pub(crate) const SPARE: Guest =
    Guest { name: "three", address: "10.99.0.13", mac: "52:54:00:00:00:13", unit: "kontiki-agent" };
pub(crate) const ALL: [Guest; 3] = [SERVER, WORKER, SPARE];

pub(crate) fn running() -> impl Iterator<Item = Guest> {
    ALL.into_iter().filter(|guest| guest.is_running())
}

impl Guest {
    pub(crate) fn is_running(self) -> bool {
        process::find(self.name).is_some()
    }

    /// Boots the guest and waits for it, unless it is already running.
    pub(crate) fn start(self, image: &Path) -> Result<()> {
        let Guest { name, mac, .. } = self;
        if self.is_running() {
            return Ok(());
        }
        lan::add_port(name)?;
        let devices = format!(
            "-netdev tap,id=lan,ifname={name},script=no,downscript=no \
             -device virtio-net-pci,netdev=lan,romfile=,mac={mac} \
             -serial file:{name}.console -qmp unix:{name}.qmp,server=on,wait=off"
        );
        let mut qemu = image::emulator(image);
        qemu.args(MACHINE.split(' ')).args(devices.split(' '));
        qemu.arg("-append").arg(format!("{KERNEL} systemd.hostname={name}"));
        fs::write(format!("{name}.journal"), "")?;
        process::start(name, &mut qemu)?;
        self.wait_for_boot("")
    }

    pub(crate) fn boot_id(self) -> Result<String> {
        self.run_within("cat /proc/sys/kernel/random/boot_id", Duration::from_secs(60))
    }

    /// Waits until the guest has finished booting with a boot ID other than `former`, then sets its
    /// clock.
    pub(crate) fn wait_for_boot(self, former: &str) -> Result<()> {
        self.wait_for_shell(former)?;
        self.run("systemctl is-system-running --wait || { systemctl --failed; false; }")?;
        self.set_clock()
    }

    pub(crate) fn wait_for_shell(self, former_boot: &str) -> Result<()> {
        let name = self.name;
        let wait = Wait::new(format!("{name} boots"), LIMIT).every(Duration::from_secs(1));
        while !self.boot_id().is_ok_and(|id| id != former_boot) {
            ensure!(
                self.is_running(),
                "QEMU ended: {}",
                fs::read_to_string(format!("{name}.log"))?
            );
            wait.again_blocking(format!("see {name}.console"))?;
        }
        Ok(())
    }

    /// Sets the guest's clock, which falls behind while the guest is busy or paused.
    pub(crate) fn set_clock(self) -> Result<()> {
        let now = SystemTime::UNIX_EPOCH.elapsed()?.as_secs();
        self.run(&format!("[ $(date +%s) -ge {now} ] || date -s @{now}")).map(drop)
    }

    /// Sends a QMP command to QEMU and waits for the response.
    pub(crate) fn monitor(self, command: &str) -> Result<()> {
        let mut socket = UnixStream::connect(format!("{}.qmp", self.name))?;
        socket.set_read_timeout(Some(LIMIT))?;
        write!(socket, r#"{{"execute":"qmp_capabilities"}}{{"execute":"{command}","id":1}}"#)?;
        for line in BufReader::new(socket).lines() {
            let message: serde_json::Value = serde_json::from_str(&line?)?;
            ensure!(message["error"].is_null(), "QEMU refuses {command}: {message}");
            if message["id"] == 1 {
                return Ok(());
            }
        }
        bail!("the QEMU of {} has ended", self.name)
    }

    /// Runs a script as root, stopping at the first failed command, and returns its output. The
    /// script can call `tool` to run `ip`, `nft` or `busybox`, which are not installed.
    pub(crate) fn run(self, script: &str) -> Result<String> {
        self.run_within(script, LIMIT).with_context(|| format!("{}# {script}\n", self.name))
    }

    fn run_within(self, script: &str, limit: Duration) -> Result<String> {
        let address = SocketAddr::new(self.address.parse()?, 22);
        let mut socket = TcpStream::connect_timeout(&address, limit)?;
        socket.set_read_timeout(Some(limit))?;
        let usr = format!("{LAYERS}/tools/usr");
        let request = format!(
            "tool() {{ LD_LIBRARY_PATH={usr}/lib/x86_64-linux-gnu PATH={usr}/bin:{usr}/sbin \"$@\"; }}
            (set -e\n{script}\n) </dev/null 2>&1; printf '\\nstatus %s' $?; exit\n"
        );
        socket.write_all(request.as_bytes())?;
        let response = io::read_to_string(socket)?;
        let output = response.strip_suffix("\nstatus 0").with_context(|| response.clone())?;
        Ok(output.trim().to_owned())
    }

    /// Fails unless the script prints these words.
    pub(crate) fn expect(self, script: &str, expected: &str) -> Result<()> {
        let output = self.run(script)?;
        ensure!(
            output.split_whitespace().eq(expected.split_whitespace()),
            "{}# {script}\n{output}\ninstead of\n{expected}",
            self.name
        );
        Ok(())
    }

    /// Installs a group of packages by putting their files in place, because dpkg would take
    /// minutes.
    pub(crate) fn add_layer(self, name: &str) -> Result<()> {
        self.run(&format!("cp -al --update=none {LAYERS}/{name}/etc {LAYERS}/{name}/usr /"))
            .map(drop)
    }

    /// Stops the service `name` and removes the files that `add_layer` installed.
    pub(crate) fn remove_layer(self, name: &str) -> Result<()> {
        self.run(&format!("systemctl stop {name}; xargs -d '\\n' rm -rf < {LAYERS}/{name}.list"))
            .map(drop)
    }

    /// Appends what is new in the journal to `NAME.journal`, and returns its warnings and errors.
    pub(crate) fn new_warnings(self) -> Result<Vec<String>> {
        let read = |cursor: &str, flags: &str| {
            self.run(&format!(
                "journalctl -q --cursor-file=/srv/{cursor}.cursor {flags}; sync /srv/*"
            ))
        };
        let all = read("all", "")?;
        let urgent = read("urgent", "--priority=warning")?;
        let mut file = fs::File::options().append(true).open(format!("{}.journal", self.name))?;
        writeln!(file, "{all}")?;
        let is_warning = |line: &&str| {
            urgent.contains(line) || [" WARN ", " ERROR "].iter().any(|level| line.contains(level))
        };
        Ok(all.lines().filter(is_warning).map(str::to_owned).collect())
    }
}
