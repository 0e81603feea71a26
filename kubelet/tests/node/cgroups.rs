//! Tests of systemd units, of the cgroup root inside a container, and of detecting containerd's
//! cgroup driver.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use kontiki_base::errors::error_chain;
use kontiki_kubelet::{
    node::cgroups::root,
    resources::hierarchy::Driver,
    runtime::{Runtime, cgroup_driver, containerd::wait_until_ready, systemd::Systemd},
};
use kontiki_testkit::{eventually, eventually_blocking};
use tokio::process::{Child, Command};

use crate::harness::require_containers;

const LIMIT: Duration = Duration::from_secs(60);

/// A v2 cgroup whose processes are killed when it is dropped.
struct Cgroup(PathBuf);

impl Cgroup {
    fn create(name: &str) -> Cgroup {
        require_containers();
        let mut mounts = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"].map(Path::new).into_iter();
        let mount = mounts.find(|mount| mount.join("cgroup.controllers").exists());
        let name = format!("kubelet-{name}-{}", std::process::id());
        let path = mount.expect("cgroup v2 is mounted").join(name);
        fs::create_dir(&path).unwrap();
        Cgroup(path)
    }

    fn spawn_sleep(&self) -> u32 {
        let pid = Command::new("sleep").arg("600").spawn().unwrap().id().unwrap();
        fs::write(self.0.join("cgroup.procs"), pid.to_string()).unwrap();
        pid
    }

    fn processes(&self, below: &str) -> String {
        fs::read_to_string(self.0.join(below).join("cgroup.procs")).unwrap()
    }

    /// Starts a systemd user manager without units, with this cgroup as its root.
    fn spawn_systemd(&self, home: &Path) -> Child {
        fs::write(home.join("default.target"), "[Unit]\n").unwrap();
        let script = r#"echo $$ > "$0/cgroup.procs" && exec unshare --cgroup --mount sh -ec '
            mount --bind "$0" /sys/fs/cgroup
            mount -t tmpfs none /run
            mkdir -p /run/systemd/system
            exec /lib/systemd/systemd --user --log-target=console --log-level=err' "$0""#;
        let mut command = Command::new("sh");
        command.args(["-c", script]).arg(&self.0).env("HOME", home).env("XDG_RUNTIME_DIR", home);
        command.env("SYSTEMD_UNIT_PATH", format!("{0}/systemd/transient:{0}", home.display()));
        command.env("SYSTEMD_GENERATOR_PATH", home.join("none"));
        command.env("SYSTEMD_ENVIRONMENT_GENERATOR_PATH", home.join("none"));
        command.spawn().unwrap()
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::write(self.0.join("cgroup.kill"), "1");
        let _ = eventually_blocking("the removal of the cgroup", LIMIT, || {
            for entry in walkdir::WalkDir::new(&self.0).contents_first(true).into_iter().flatten() {
                let _ = fs::remove_dir(entry.path());
            }
            !self.0.exists()
        });
    }
}

#[tokio::test]
async fn systemd_keeps_the_limits_of_a_slice_until_it_stops() {
    let home = tempfile::tempdir().unwrap();
    let cgroup = Cgroup::create("systemd");
    let pid = cgroup.spawn_sleep();
    let _manager = cgroup.spawn_systemd(home.path());
    let systemd = Systemd::at(&home.path().join("systemd/private"));
    eventually("systemd", LIMIT, async || systemd.stop("none.scope").await).await.unwrap();
    let systemctl = async |words: &str| {
        let mut command = Command::new("systemctl");
        command.arg("--user").args(words.split(' ')).env("XDG_RUNTIME_DIR", home.path());
        let output = command.env_remove("DBUS_SESSION_BUS_ADDRESS").output().await.unwrap();
        assert!(output.status.success(), "{words}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };

    systemd.start_slice("a-b.slice", &[("MemoryMax", 1 << 30), ("TasksMax", 7)]).await.unwrap();
    systemd.start_slice("a-b.slice", &[("TasksMax", 9)]).await.unwrap();
    systemd.set_limits("a-b.slice", &[("CPUQuotaPerSecUSec", 130_000)]).await.unwrap();
    let refused = systemd.set_limits("a-b.slice", &[("CPUWeight", 10_001)]).await.unwrap_err();
    assert!(error_chain(&refused).contains("CPUWeight"), "{refused:?}");
    systemctl("daemon-reload").await;
    let show = "show --value --property=CPUQuotaPerSecUSec,MemoryMax,TasksMax a-b.slice";
    assert_eq!(systemctl(show).await, "130ms\n1073741824\n9\n");

    systemd.start_scope("c.scope", pid, "a-b.slice", &["d.slice", "e.service"]).await.unwrap();
    let later = systemctl("show --value --property=Before c.scope").await;
    assert!(later.contains("d.slice") && later.contains("e.service"), "{later}");
    assert_eq!(cgroup.processes("a.slice/a-b.slice/c.scope"), format!("{pid}\n"));
    systemd.stop("a.slice").await.unwrap();
    assert_eq!(systemctl(show).await, "infinity\n".repeat(3));
    assert!(!cgroup.0.join("a.slice").exists());
}

#[tokio::test]
async fn processes_leave_the_root_of_a_container() {
    let cgroup = Cgroup::create("root");
    root::leave(&cgroup.0).unwrap();
    assert!(!cgroup.0.join("init").exists(), "a root without processes stays as it is");
    let pid = cgroup.spawn_sleep();
    root::leave(&cgroup.0).unwrap();
    assert_eq!(cgroup.processes("init"), format!("{pid}\n"));
}

#[tokio::test]
async fn containerd_tells_its_driver() {
    require_containers();
    for driver in Driver::ALL {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().display();
        let is_systemd = driver == Driver::Systemd;
        let config = format!(
            r#"version = 2
            root = "{path}/root"
            state = "{path}/state"
            disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.nri.v1.nri"]
            [grpc]
            address = "{path}/socket"
            [plugins."io.containerd.grpc.v1.cri".cni]
            conf_dir = "{path}/cni"
            [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
            runtime_type = "io.containerd.runc.v2"
            options = {{ SystemdCgroup = {is_systemd} }}
            "#
        );
        let file = directory.path().join("config");
        let socket = directory.path().join("socket");
        fs::write(&file, config).unwrap();
        let mut command = Command::new("containerd");
        command.arg("--config").arg(file).stderr(Stdio::null()).kill_on_drop(true);
        let mut containerd = command.spawn().unwrap();
        tokio::time::timeout(LIMIT, wait_until_ready(&socket)).await.unwrap();
        assert_eq!(cgroup_driver::configured(&Runtime::new(&socket)).await.unwrap(), driver);
        containerd.kill().await.unwrap();
    }
}
