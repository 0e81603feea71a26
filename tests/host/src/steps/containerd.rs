//! The worker joins again with Debian's containerd, which has the cgroup driver of systemd.

use anyhow::Result;

use super::{application::answered_by, installation::wait_for_node, isolation};
use crate::{
    cluster::{Cluster, exec, kubectl},
    guest::WORKER,
};

const CONFIG: &str = r#"version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/kontiki/pause:1"
cni.bin_dir = "/var/lib/kontiki/programs/current/cni"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options.SystemdCgroup = true"#;
const SETTING: &str = "container-runtime-endpoint: /run/containerd/containerd.sock";

pub(super) fn outside(cluster: &Cluster) -> Result<()> {
    // With this containerd, host ports are left to the plugin `portmap`.
    kubectl("delete daemonset peer --ignore-not-found")?;
    WORKER.run("systemctl stop kontiki-agent; kontiki reset --yes")?;
    WORKER.add_layer("containerd")?;
    WORKER.run(&format!(
        "echo '{CONFIG}' > /etc/containerd/config.toml
        echo '{SETTING}' > /etc/kontiki/config.yaml.d/containerd.yaml
        systemctl restart containerd
        systemctl start kontiki-agent"
    ))?;
    wait_for_node(cluster, WORKER, "containerd://1.7.")?;
    let units = isolation::start(cluster, &isolation::manifest("outside", WORKER))?;
    WORKER.run("systemctl daemon-reload")?;
    units.have_limits(WORKER, 250, 64)?;
    WORKER.expect("readlink /proc/$(pidof containerd)/exe", "/usr/bin/containerd")?;
    cluster.wait("its pod reaches a Service by its name", || {
        answered_by("web-", &exec("outside", "get http://web/")?)
    })
}
