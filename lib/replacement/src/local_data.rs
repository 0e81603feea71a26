//! The volumes whose data a pod leaves behind when it is replaced on another node.

use kontiki_json::Value;

/// Returns whether a pod has an `emptyDir` that outlasts a reboot of its node.
pub fn has_empty_dir_on_disk(pod: &Value) -> bool {
    volumes(pod, "emptyDir").any(|volume| {
        // The other media are `Memory` and huge pages.
        volume["emptyDir"]["medium"].as_str().unwrap_or_default().is_empty()
    })
}

/// Returns whether a container of a pod mounts a `hostPath` without `readOnly`.
pub fn writes_host_path(pod: &Value) -> bool {
    let lists = ["containers", "initContainers", "ephemeralContainers"];
    let containers = lists.into_iter().flat_map(|list| items(&pod["spec"][list]));
    let mut mounts = containers.flat_map(|container| items(&container["volumeMounts"]));
    mounts.any(|mount| {
        mount["readOnly"] != true
            && volumes(pod, "hostPath").any(|volume| volume["name"] == mount["name"])
    })
}

fn volumes<'a>(pod: &'a Value, type_: &str) -> impl Iterator<Item = &'a Value> {
    items(&pod["spec"]["volumes"]).filter(move |volume| volume[type_].is_object())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
