//! Leaves Kontiki by the steps that an export lists, with the real kubeadm on the same hosts.

use std::fs;

use anyhow::{Context, Result};
use kontiki_json::Value;

use super::{
    expected::Stage,
    images::Versions,
    kubeadm::{self, Settings, TOLERATED},
    network::Network,
    site::{Site, at_once},
    witness::Witness,
};

const SET_ASIDE: &str = "sh $1/set-aside.sh; systemctl start containerd";
const RESTORE: &str = "
    cp -r $1/pki /etc/kubernetes/
    etcdctl snapshot restore $1/snapshot.db --data-dir /var/lib/etcd --name $HOSTNAME \
        --initial-cluster $HOSTNAME=$2 --initial-advertise-peer-urls $2
";
/// All hosts share the machine's `/dev`, so the links get a folder that only this host sees.
const ATTACH: &str =
    "mount -t tmpfs -o X-mount.mkdir links /dev/kontiki; sh $1/volumes/$HOSTNAME.sh";
/// The kernel releases a loop device that is in use as soon as its last user has gone.
const DETACH: &str =
    "losetup --detach $(readlink -f /dev/kontiki/*); umount /dev/kontiki; rmdir /dev/kontiki";

pub(super) fn leave(site: &Site, witness: &mut Witness, network: Network) -> Result<()> {
    site.progress.heading("Export");
    let first = site.first();
    let folder = site.file("export");
    witness.begin_again()?;
    site.kontiki(first, &format!("export {folder} --unencrypted"))?;
    site.reboot()?;
    for host in site.lab.hosts() {
        site.script(host, SET_ASIDE, &[&folder])?;
    }
    site.script(first, RESTORE, &[&folder, &format!("https://{}:2380", first.address())])?;

    let settings = Settings::new(site, &Versions::read(site)?)?;
    let exported = fs::read_to_string(format!("{folder}/kubeadm.yaml"))?;
    let file = site.write("init.yaml", &complete(&exported, &settings.init)?)?;
    let flags = format!("{TOLERATED},DirAvailable--var-lib-etcd");
    site.line(first, &format!("kubeadm init --config={file} {flags}"))?;
    site.progress.log("upstream's control plane serves the export");

    let outcome = site.script(site.worker(), ATTACH, &[&folder]).and_then(|_| {
        // kubeadm refuses the name of a Node that is still ready.
        at_once(&site.lab.hosts()[1..], |host| {
            let wait =
                format!("wait node/{} --for=condition=Ready=Unknown --timeout=4m", host.name());
            site.kubectl(&wait)?;
            kubeadm::join(site, host, &settings.as_worker)
        })?;
        if network == Network::Files {
            network.set_up(site)?;
        }
        witness.check(Stage::Exported)
    });
    let detached = site.script(site.worker(), DETACH, &[]);
    outcome.and(detached.map(drop))
}

/// Adds to the export's configuration what the lab needs. What the export says is kept, except the
/// version of Kubernetes.
fn complete(exported: &str, of_lab: &str) -> Result<String> {
    let parse = |text: &str| -> Result<Vec<Value>> {
        let documents = text.split("\n---\n").map(serde_saphyr::from_str);
        documents.collect::<Result<_, _>>().context("a configuration of kubeadm")
    };
    let exported = parse(exported)?;
    let mut documents = Vec::new();
    for mut document in parse(of_lab)? {
        let same_kind = exported.iter().find(|other| other["kind"] == document["kind"]);
        for (key, value) in same_kind.and_then(Value::as_object).into_iter().flatten() {
            if key != "kubernetesVersion" {
                document[key.as_str()] = value.clone();
            }
        }
        documents.push(document.to_string());
    }
    Ok(documents.join("\n---\n"))
}
