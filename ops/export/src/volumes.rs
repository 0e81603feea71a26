//! Local and replicated volumes, as PersistentVolumes that Kubernetes can use. Pure.
//!
//! Each names a link to the loop device of its image, which the kubelet mounts. A mount point would
//! be an empty folder until the image is mounted, and pods would start on it. The links are in
//! `/dev`, so a reboot removes them together with their devices.

use std::collections::BTreeMap;

use anyhow::Result;
use k8s_openapi::api::core::v1::PersistentVolume;
use kontiki_api::{
    Object,
    local_volumes::{self, DIRECTORY_ANNOTATION, MOVE, PROVISIONED_BY, SOURCE},
    meta, replicated_volumes,
};
use kontiki_json::{Value, json};
use kontiki_replication::Copies;
use kontiki_transfer::state::{Move, Phase};
use kontiki_volumes::{adoption, objects};

const LINKS: &str = "/dev/kontiki";
const HOSTNAME: &str = "kubernetes.io/hostname";
const DEFAULT_DIRECTORY: &str = "/var/lib/kontiki/kubelet/local-volumes";
pub(crate) const UNIT: &str = include_str!("attach-volumes.service");
const ATTACH: &str = include_str!("attach.sh");

#[derive(Default)]
pub(crate) struct Volumes {
    /// The label with the host name and the folder of images, by node.
    nodes: BTreeMap<String, (Option<String>, Option<String>)>,
    pub exported: Vec<Exported>,
    /// The volumes whose adoption was under way, and which are exported as their former folders.
    pub adopting: Vec<String>,
}

/// Where the data of one volume is.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Exported {
    pub name: String,
    pub claim: String,
    /// The node with the newest data, unless its record is damaged.
    pub node: Option<String>,
    /// The image, relative to the node's folder.
    pub file: String,
    pub remark: Option<String>,
}

impl Volumes {
    pub(crate) fn add_node(&mut self, node: &Value) {
        let hostname = meta::label(node, HOSTNAME).map(str::to_owned);
        let directory = meta::annotation(node, DIRECTORY_ANNOTATION).map(str::to_owned);
        self.nodes.insert(meta::name(node).to_owned(), (hostname, directory));
    }

    /// Returns the folder of a node's images.
    pub(crate) fn directory(&self, node: &str) -> &str {
        let known = self.nodes.get(node).and_then(|(_, directory)| directory.as_deref());
        known.unwrap_or(DEFAULT_DIRECTORY)
    }

    pub(crate) fn convert(&mut self, mut object: Value) -> Result<Value> {
        let provisioner = meta::annotation(&object, PROVISIONED_BY);
        if !matches!(
            provisioner,
            Some(local_volumes::PROVISIONER | replicated_volumes::PROVISIONER)
        ) {
            return Ok(object);
        }
        let volume = PersistentVolume::from_value(object.clone())?;
        if let Some(former) = adoption::given_back(&volume) {
            self.adopting.push(volume.name().to_owned());
            return Ok(former.to_value());
        }
        let exported = locate(&volume);
        let spec = &mut object["spec"];
        spec["local"] = json!({"path": format!("{LINKS}/{}", exported.name)});
        if spec["volumeMode"] != "Block" {
            spec["local"]["fsType"] = json!("ext4");
            // With `discard`, deleted files free space on the node's disk. Later options win.
            let mut options = vec![json!("discard")];
            options.extend(spec["mountOptions"].as_array().into_iter().flatten().cloned());
            spec["mountOptions"] = Value::Array(options);
        }
        // Nothing there can delete an image.
        spec["persistentVolumeReclaimPolicy"] = json!("Retain");
        if let Some(node) = &exported.node {
            let hostname = self.nodes.get(node).and_then(|(hostname, _)| hostname.as_ref());
            let values = vec![hostname.unwrap_or(node).clone()];
            let expression = json!({"key": HOSTNAME, "operator": "In", "values": values});
            spec["nodeAffinity"] =
                json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}});
        }
        // Without these marks, a later import takes the volume for the device that it is then.
        for field in ["annotations", "labels"] {
            if let Some(all) = object["metadata"].get_mut(field).and_then(Value::as_object_mut) {
                all.retain(|key, _| key != PROVISIONED_BY && !key.contains("kontiki.dev/"));
            }
        }
        self.exported.push(exported);
        Ok(object)
    }

    /// Returns the script that attaches the images, for each node that has any.
    pub(crate) fn scripts(&self) -> BTreeMap<&str, String> {
        let mut scripts = BTreeMap::new();
        for Exported { name, node, file, .. } in &self.exported {
            let Some(node) = node.as_deref() else { continue };
            let script = scripts.entry(node).or_insert_with(|| {
                let directory = quoted(self.directory(node));
                format!("{ATTACH}\nfolder=${{1:-{directory}}}\nbegin {LINKS} \"$folder\"\n")
            });
            script.push_str(&format!("attach {} {}\n", quoted(name), quoted(file)));
        }
        scripts.values_mut().for_each(|script| script.push_str("end\n"));
        scripts
    }
}

fn locate(volume: &PersistentVolume) -> Exported {
    let name = volume.name().to_owned();
    let claim = objects::claim_of(volume).map_or("none".to_owned(), |claim| claim.to_string());
    let mut file = format!("{name}.img");
    let unfinished = objects::stored::<Move>(volume, MOVE)
        .filter(|state| matches!(state.phase, Phase::Switching | Phase::Returning));
    let mut node = objects::data_node(volume).map(str::to_owned);
    let remark = if let Some(copies) = Copies::of(volume) {
        file = format!("copies/{name}/data");
        Some(format!(
            "replicated with {}, so it is current only if its pods had stopped before the export",
            copies.standby
        ))
    } else if let Some(unfinished) = unfinished {
        node = Some(unfinished.from);
        Some(format!(
            "it was moving, so export again when the move has ended. If the cluster is gone, and {} \
             has never run its pods, rename {name}.moved to that file",
            unfinished.to
        ))
    } else if volume.annotation(MOVE).is_some() {
        Some("it was moving, so export again when the move has ended".to_owned())
    } else if node.is_none() {
        Some(format!("its record is damaged; look for copies/{name}/data on its nodes"))
    } else if volume.annotation(SOURCE).is_some() || !objects::is_made(volume) {
        Some("it still waited for its data, so the file may be missing".to_owned())
    } else {
        None
    };
    // The name becomes that of a file, and comes from annotations.
    let node = node.filter(|node| kontiki_transfer::is_name(node));
    Exported { name, claim, node, file, remark }
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink, process::Command};

    use super::*;

    #[test]
    fn a_link_stays_only_while_its_device_has_the_same_volume() {
        let folder = tempfile::tempdir().unwrap();
        let at = |path: &str| folder.path().join(path);
        fs::create_dir(at("links")).unwrap();
        for name in ["moved", "stale"] {
            fs::write(at(&format!("{name}.img")), "").unwrap();
            symlink("/dev/loop7", at(&format!("links/{name}"))).unwrap();
        }
        let losetup = r#"losetup() {
            case $* in *BACK-FILE*) echo "/old/moved.img-old (deleted)" ;; --find*) echo /dev/loop8 ;; esac
        }"#;
        let script = format!(
            "{losetup}\n{ATTACH}\nbegin links .
            attach moved moved.img; attach stale stale.img; end"
        );
        let output = Command::new("sh").args(["-c", &script]).current_dir(at("")).output().unwrap();
        assert!(output.stderr.starts_with(b"links/moved is attached to another"), "{output:?}");
        assert_eq!(output.status.code(), Some(1));
        assert_eq!(fs::read_link(at("links/moved")).unwrap().as_os_str(), "/dev/loop7");
        assert_eq!(fs::read_link(at("links/stale")).unwrap().as_os_str(), "/dev/loop8");
    }
}
