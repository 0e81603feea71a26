//! Configuration files of a private containerd and its pod network. Pure.

use std::path::Path;

use ipnet::IpNet;
use kontiki_json::{Value, json};

use crate::{
    builtin::PAUSE_IMAGE,
    handlers::{self, Handlers},
    registries::Registries,
};

/// The OOM score of containerd and the kubelet, which protects them more than nearly all other
/// processes.
pub const OWN_OOM_SCORE: i32 = -999;

/// The settings of a private containerd.
pub struct ContainerdConfig<'a> {
    pub dir: &'a Path,
    /// Its directory for state that does not outlive a reboot.
    pub state: &'a Path,
    pub lowers_oom_scores: bool,
    pub cni_bin_dir: &'a Path,
    pub cni_conf_dir: &'a Path,
    /// Whether containers get an AppArmor profile.
    pub apparmor: bool,
    /// Whether containers get an SELinux label.
    pub selinux: bool,
    /// Whether the huge page limits of containers are applied.
    pub huge_pages: bool,
    /// Runtime handlers other than runc.
    pub handlers: &'a Handlers,
    /// Has the credentials of registries.
    pub registries: &'a Registries,
}

impl ContainerdConfig<'_> {
    /// `config.toml`. `restrict_oom_score_adj` and an `oom_score` of 0 let it run without
    /// CAP_SYS_RESOURCE; the pods' network namespaces are below its state directory, so that
    /// several instances can run on one machine.
    pub fn render(&self) -> String {
        let (dir, state) = (self.dir.display(), self.state.display());
        let oom_score = if self.lowers_oom_scores { OWN_OOM_SCORE } else { 0 };
        let restrict = !self.lowers_oom_scores;
        let huge_pages =
            if self.huge_pages { "  disable_hugetlb_controller = false\n" } else { "" };
        let handler = |(name, program): (&String, &std::path::PathBuf)| {
            handlers::render(name, program, self.state)
        };
        format!(
            r#"version = 2
root = "{dir}/root"
state = "{state}"
oom_score = {oom_score}
[grpc]
  address = "{dir}/containerd.sock"
[plugins."io.containerd.nri.v1.nri"]
  socket_path = "{dir}/nri.sock"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{PAUSE_IMAGE}"
  restrict_oom_score_adj = {restrict}
  netns_mounts_under_state_dir = true
  disable_apparmor = {disable_apparmor}
{selinux}{huge_pages}  enable_cdi = true
  stream_server_address = "127.0.0.1"
  stream_server_port = "0"
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "{bin}"
    conf_dir = "{conf}"
  [plugins."io.containerd.grpc.v1.cri".registry]
    config_path = "{dir}/certs.d"
  [plugins."io.containerd.grpc.v1.cri".containerd]
    default_runtime_name = "runc"
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
      runtime_type = "io.containerd.runc.v2"
      [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
        Root = "{state}/runc"
        SystemdCgroup = false
{handlers}{credentials}"#,
            selinux = if self.selinux { "  enable_selinux = true\n" } else { "" },
            handlers = self.handlers.iter().map(handler).collect::<String>(),
            credentials = self.registries.render_credentials(),
            disable_apparmor = !self.apparmor,
            bin = self.cni_bin_dir.display(),
            conf = self.cni_conf_dir.display(),
        )
    }
}

/// The CNI configuration of a node with these pod ranges: a routed point-to-point link per pod,
/// host-local addresses, and host ports. There is no bridge, so nothing depends on bridge
/// netfilter.
pub fn cni_conflist(pod_cidrs: &[IpNet], data_dir: &Path, mtu: Option<u32>) -> String {
    let ranges: Vec<Value> =
        pod_cidrs.iter().map(|cidr| json!([{ "subnet": cidr.to_string() }])).collect();
    let mut routes = Vec::new();
    if pod_cidrs.iter().any(|cidr| matches!(cidr, IpNet::V4(_))) {
        routes.push(json!({ "dst": "0.0.0.0/0" }));
    }
    if pod_cidrs.iter().any(|cidr| matches!(cidr, IpNet::V6(_))) {
        routes.push(json!({ "dst": "::/0" }));
    }
    let mut ptp = json!({
        "type": "ptp",
        "ipMasq": false,
        "ipam": {
            "type": "host-local",
            "dataDir": data_dir,
            "ranges": ranges,
            "routes": routes,
        },
    });
    if let Some(mtu) = mtu {
        ptp["mtu"] = json!(mtu);
    }
    let conflist = json!({
        "cniVersion": "1.0.0",
        "name": "kontiki",
        "plugins": [
            ptp,
            { "type": "portmap", "capabilities": { "portMappings": true }, "snat": true },
        ],
    });
    format!("{conflist:#}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oom_scores_are_restricted_without_permission() {
        for (lowers_oom_scores, expected) in [
            (true, ["oom_score = -999", "restrict_oom_score_adj = false"]),
            (false, ["oom_score = 0", "restrict_oom_score_adj = true"]),
        ] {
            let (dir, state) = (Path::new("/data"), Path::new("/run/data"));
            let (cni_bin_dir, cni_conf_dir) = (Path::new("/bin"), Path::new("/conf"));
            let config = ContainerdConfig {
                dir,
                state,
                lowers_oom_scores,
                cni_bin_dir,
                cni_conf_dir,
                apparmor: false,
                selinux: true,
                huge_pages: true,
                handlers: &Handlers::new(),
                registries: &Registries::default(),
            };
            let text = config.render();
            let lines: Vec<&str> = text.lines().map(str::trim).collect();
            for line in expected.into_iter().chain([
                "enable_selinux = true",
                "disable_hugetlb_controller = false",
                "state = \"/run/data\"",
                "root = \"/data/root\"",
            ]) {
                assert!(lines.contains(&line), "{line} is missing in {text}");
            }
        }
    }

    #[test]
    fn dual_stack_nodes_have_a_route_per_family() {
        let cidrs: Vec<IpNet> =
            ["10.42.3.0/24", "fd00:42:3::/64"].map(|c| c.parse().unwrap()).into();
        let text = cni_conflist(&cidrs, Path::new("/data"), Some(1450));
        let conf: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(conf["plugins"][0]["mtu"], 1450);
        assert_eq!(
            conf["plugins"][0]["ipam"].to_string(),
            r#"{"type":"host-local","dataDir":"/data","ranges":[[{"subnet":"10.42.3.0/24"}],[{"subnet":"fd00:42:3::/64"}]],"routes":[{"dst":"0.0.0.0/0"},{"dst":"::/0"}]}"#
        );
    }
}
