//! Upstream's programs in the layout of k3s, with its keys, settings and own objects.
//!
//! No k3s runs here. The layout follows its source, and a shell script stands in for its process.

use std::{collections::BTreeMap, fs};

use anyhow::{Context, Result};
use kontiki_json::{Value, json};
use kontiki_lab::Host;

use super::{
    images::{self, Image, Versions},
    network::{self, Network},
    site::Site,
    steps,
    witness::{Witness, contains},
    workloads,
};
use crate::server::text;

const KUBELET_CONFIG: &str = "/var/lib/rancher/k3s/agent/kubelet.kubeconfig";
const VOLUMES: &str = "/var/lib/rancher/k3s/storage";
const SOCKET: &str = "/run/k3s/containerd/containerd.sock";

/// Builds the cluster with its workloads, and writes the site's `admin.conf`.
pub(super) fn build(site: &Site) -> Result<()> {
    let lan = site.lab.lan();
    let versions = Versions::read(site)?;
    site.script(lan, include_str!("k3s/authorities.sh"), &[&site.file("k3s")])?;
    for host in site.lab.hosts() {
        install(site, host, &versions)?;
    }
    let kubeconfig = fs::read_to_string(site.first().path("/etc/rancher/k3s/k3s.yaml")?)?;
    site.write("admin.conf", &kubeconfig.replace("127.0.0.1:6443", &site.endpoint().to_string()))?;
    images::load(site, &Image::basics(&versions), site.lab.hosts(), SOCKET)?;
    network::write_table(site)?;
    site.progress.log("the nodes have registered");

    for host in site.lab.hosts() {
        mark_node(site, host)?;
    }
    create_addons(site, &versions)?;
    site.apply("kube-system", include_str!("k3s/traefik.yaml"))?;
    let service = site.get("-n kube-system service traefik")?;
    let balancer = include_str!("k3s/svclb.yaml")
        .replace("@UID@", &text(&service["metadata"]["uid"])[..8])
        .replace("@ADDRESS@", text(&service["spec"]["clusterIP"]));
    site.apply("kube-system", &balancer)?;

    workloads::create(site, VOLUMES)?;
    let arguments = [&*site.file(""), &site.file("k3s.retired.key")];
    site.script(lan, include_str!("k3s/retired-token.sh"), &arguments).map(drop)
}

/// Imports the cluster, takes it over, and goes back.
pub(super) fn run(site: &Site) -> Result<()> {
    let mut witness = Witness::new(site)?;
    // The store gets a disk of its own, so its folder can be neither renamed nor removed.
    let mount =
        "mkdir /var/lib/fast; mount -o bind,X-mount.mkdir /var/lib/fast /var/lib/kontiki/store";
    site.script(site.first(), mount, &[])?;
    steps::check(site, &mut witness)?;
    let at_import = witness.baseline.clone();
    steps::import(site, &mut witness, KUBELET_CONFIG)?;
    // A k3s that restarts while it is refused starts no containerd, but its pods run on.
    site.line(site.worker(), "systemctl restart k3s-agent")?;
    steps::take_over(site, &mut witness, Network::Files)?;
    let lan = site.lab.lan();
    let curl =
        |url: String| site.line(lan, &format!("curl --insecure --silent --max-time 5 {url}"));
    let answer = curl(format!("https://{}/version", site.endpoint()));
    let outcome = answer.and_then(|answer| contains(&answer, "Unauthorized"));
    witness.note("anonymous requests are still refused", outcome);
    let outcome = site.until("the port is open", || {
        contains(&curl(format!("http://{}", site.worker().address()))?, "traefik")
    });
    witness.note("the load balancer's port leads to Traefik", outcome);
    steps::go_back(site, &mut witness, at_import)?;
    witness.conclude()
}

fn role(site: &Site, host: &Host) -> &'static str {
    if host.name() == site.worker().name() { "agent" } else { "server" }
}

fn install(site: &Site, host: &Host, versions: &Versions) -> Result<()> {
    let member = |host: &Host| format!("{}=https://{}:2380", host.name(), host.address());
    let facts = format!(
        "address={}\nfirst={}\nmembers={}\ntable={}\nversion={}+k3s1\n",
        host.address(),
        site.first().name(),
        Vec::from_iter(site.control_nodes().iter().map(member)).join(","),
        site.file(network::TABLE),
        versions.kubernetes,
    );
    let folder = host.path("/etc/rancher")?;
    fs::create_dir_all(&folder)?;
    fs::write(folder.join("lab.env"), facts)?;
    fs::write(folder.join("k3s.sh"), include_str!("k3s/k3s.sh"))?;
    fs::write(folder.join("network.sh"), network::SCRIPT)?;
    let endpoint = site.endpoint().to_string();
    let arguments = [role(site, host), &site.file("k3s"), &host.cgroup(), &endpoint];
    site.script(host, include_str!("k3s/install.sh"), &arguments).map(drop)
}

/// Gives a Node the labels, annotations and finalizers of k3s, and the Secret for its password.
fn mark_node(site: &Site, host: &Host) -> Result<()> {
    let name = host.name();
    let address = host.address().to_string();
    let endpoint = site.endpoint();
    let mut arguments = vec![role(site, host).to_owned()];
    if name == site.first().name() {
        arguments.extend(["--cluster-init", "true"].map(str::to_owned));
    } else {
        arguments.extend(["--server".to_owned(), format!("https://{endpoint}")]);
        arguments.extend(["--token", "********"].map(str::to_owned));
    }
    let mut metadata = json!({
        "labels": {"node.kubernetes.io/instance-type": "k3s"},
        "annotations": {
            "k3s.io/hostname": name, "k3s.io/internal-ip": address.as_str(), "k3s.io/node-env": "{}",
            "flannel.alpha.coreos.com/backend-type": "vxlan",
            "flannel.alpha.coreos.com/kube-subnet-manager": "true",
            "flannel.alpha.coreos.com/public-ip": address.as_str(),
        },
        "finalizers": ["wrangler.cattle.io/node", "wrangler.cattle.io/managed-etcd-controller"],
    });
    if role(site, host) == "server" {
        arguments.extend(["--tls-san".to_owned(), endpoint.ip().to_string()]);
        arguments.extend(["--secrets-encryption", "true"].map(str::to_owned));
        metadata["labels"]["node-role.kubernetes.io/control-plane"] = "true".into();
        metadata["labels"]["node-role.kubernetes.io/etcd"] = "true".into();
        metadata["annotations"]["etcd.k3s.cattle.io/node-address"] = address.into();
    }
    metadata["annotations"]["k3s.io/node-args"] = Value::from(arguments).to_string().into();
    let patch = site.write("patch.json", &json!({"metadata": metadata}).to_string())?;
    site.kubectl(&format!("patch node {name} --type=merge --patch-file={patch}"))?;
    let secret = format!("{name}.node-password.k3s --type=k3s.cattle.io/node-password");
    site.kubectl(&format!(
        "-n kube-system create secret generic {secret} --from-literal=hash=none"
    ))?;
    Ok(())
}

/// Creates each Addon and its objects, with the marks by which k3s finds them again.
fn create_addons(site: &Site, versions: &Versions) -> Result<()> {
    site.apply("kube-system", include_str!("k3s/definitions.yaml"))?;
    let addons = include_str!("k3s/addons.yaml").replace("@DNS_VERSION@", &versions.dns);
    let addons: BTreeMap<String, Vec<Value>> = serde_saphyr::from_str(&addons).context("addons")?;
    let mut all = Vec::new();
    for (name, objects) in addons {
        all.push(json!({
            "apiVersion": "k3s.cattle.io/v1", "kind": "Addon", "metadata": {"name": name.as_str()},
            "spec": {"source": format!("/var/lib/rancher/k3s/server/manifests/{name}.yaml")},
        }));
        for mut object in objects {
            let hash = &kontiki_base::digest::sha256_hex(&name)[..40];
            object["metadata"]["labels"]["objectset.rio.cattle.io/hash"] = hash.into();
            object["metadata"]["annotations"] = json!({
                "objectset.rio.cattle.io/id": "",
                "objectset.rio.cattle.io/owner-gvk": "k3s.cattle.io/v1, Kind=Addon",
                "objectset.rio.cattle.io/owner-name": name.as_str(),
                "objectset.rio.cattle.io/owner-namespace": "kube-system",
            });
            all.push(object);
        }
    }
    let list = json!({"apiVersion": "v1", "kind": "List", "items": all}).to_string();
    site.until("the definitions are served", || site.apply("kube-system", &list))
}
