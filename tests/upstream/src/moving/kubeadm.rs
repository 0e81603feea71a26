//! A cluster that the real kubeadm makes, in its standard layout.

use std::fs;

use anyhow::Result;
use kontiki_lab::Host;

use super::{
    images::{self, Image, Versions},
    network::Network,
    site::{Site, at_once},
};

pub(super) const KUBELET_CONFIG: &str = "/etc/kubernetes/kubelet.conf";
pub(super) const VOLUMES: &str = "/opt/local-path-provisioner";
const SOCKET: &str = "/run/containerd/containerd.sock";
/// kubeadm would refuse the cgroups and the size of many a machine that can run the lab.
pub(super) const TOLERATED: &str = "--ignore-preflight-errors=SystemVerification,NumCPU";

/// The configurations for `kubeadm init` and `kubeadm join`.
pub(super) struct Settings {
    pub(super) init: String,
    pub(super) as_worker: String,
    as_control_node: String,
}

impl Settings {
    pub(super) fn new(site: &Site, versions: &Versions) -> Result<Settings> {
        let first = site.first();
        let token = site.line(first, "kubeadm token generate")?;
        let certificate_key = site.line(first, "kubeadm certs certificate-key")?;
        let fill = |template: &str| {
            template
                .replace("@TOKEN@", token.trim())
                .replace("@CERTIFICATE_KEY@", certificate_key.trim())
                .replace("@ADDRESS@", &first.address().to_string())
                .replace("@ENDPOINT@", &site.endpoint().to_string())
                .replace("@VERSION@", &versions.kubernetes)
                .replace("@DNS_VERSION@", &versions.dns)
                .replace("@ETCD_VERSION@", &versions.etcd)
        };
        let as_worker = fill(include_str!("kubeadm/join.yaml"));
        Ok(Settings {
            init: fill(include_str!("kubeadm/init.yaml")),
            as_control_node: as_worker.clone()
                + &fill("controlPlane: {certificateKey: \"@CERTIFICATE_KEY@\"}\n"),
            as_worker,
        })
    }
}

/// Builds the cluster without workloads, and writes the site's `admin.conf`.
pub(super) fn build(site: &Site, network: Network) -> Result<()> {
    let versions = Versions::read(site)?;
    install(site, &versions)?;
    site.progress.log("the hosts have containerd, the kubelet and the images");

    let first = site.first();
    let settings = Settings::new(site, &versions)?;
    let file = site.write("init.yaml", &settings.init)?;
    site.line(first, &format!("kubeadm init --config={file} --upload-certs {TOLERATED}"))?;
    fs::copy(first.path("/etc/kubernetes/admin.conf")?, site.file("admin.conf"))?;
    site.progress.log(&format!("kubeadm {} has made {}", versions.kubernetes, first.name()));

    // CoreDNS before 1.10 does not know how to disable its cache for a zone.
    let rules = site.kubectl("-n kube-system get configmap coredns --output=yaml")?;
    let known = Vec::from_iter(rules.lines().filter(|line| !line.contains(" disable ")));
    let rules = site.write("coredns.yaml", &known.join("\n"))?;
    site.kubectl(&format!("replace --filename={rules}"))?;

    let groups = [
        (&site.control_nodes()[1..], settings.as_control_node),
        (std::slice::from_ref(site.worker()), settings.as_worker),
    ];
    // The control nodes join one by one, because etcd takes only one learner.
    at_once(&groups, |(hosts, settings)| {
        hosts.iter().try_for_each(|host| join(site, host, settings))
    })?;
    network.set_up(site)
}

fn install(site: &Site, versions: &Versions) -> Result<()> {
    let hosts = site.lab.hosts();
    let key = site.line(site.first(), "openssl rand -base64 32")?;
    for host in hosts {
        site.script(host, include_str!("kubeadm/install.sh"), &[&host.cgroup(), key.trim()])?;
    }
    let mut everywhere = Image::basics(versions);
    everywhere.push(Image::of_program("kube-proxy", &versions.kubernetes));
    images::load(site, &everywhere, hosts, SOCKET)?;
    let control_plane = [
        Image::of_program("etcd", &versions.etcd),
        Image::of_program("kube-apiserver", &versions.kubernetes),
        Image::of_program("kube-controller-manager", &versions.kubernetes),
        Image::of_program("kube-scheduler", &versions.kubernetes),
    ];
    images::load(site, &control_plane, site.control_nodes(), SOCKET)
}

pub(super) fn join(site: &Site, host: &Host, settings: &str) -> Result<()> {
    let settings = site.write(&format!("join-{}.yaml", host.name()), settings)?;
    site.line(host, &format!("kubeadm join --config={settings} {TOLERATED}"))?;
    site.progress.log(&format!("{} has joined", host.name()));
    Ok(())
}
