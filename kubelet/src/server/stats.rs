//! `/stats/summary`: resource usage of the node and its pods, in the format of `stats/v1alpha1`.

use http::{HeaderValue, Response, StatusCode};
use jiff::Timestamp;
use kontiki_api::{Object, duration, meta, resource_usage::CPU_WINDOW_HEADER};
use kontiki_base::query::Query;
use kontiki_json::{Map, Value, json};
use kontiki_kubelet_core::disk_usage::DirectoryUsage;

use super::{Body, ServerState, json_text, text};
use crate::stats::{
    DiskUsage, FileSystem, Interface, Measured, PodUsage, Pressure, Stall, Traffic, Usage,
};

/// The interface whose counters also appear at the top level of the network stats, as upstream.
const DEFAULT_INTERFACE: &str = "eth0";

pub(super) async fn handle(state: &ServerState, query: &str) -> Response<Body> {
    let Some(usage) = state.usages.get(&state.context, true).await else {
        let problem = "the container runtime does not respond";
        return text(StatusCode::INTERNAL_SERVER_ERROR, problem);
    };
    let brief = Query::parse(query).all("only_cpu_and_memory").any(|value| value == "true");
    let disks = if brief { None } else { Some(state.disks.get(&state.context, &usage).await) };
    let node = &state.context.options.node_name;
    let volumes = |uid: &str| state.context.volumes.summary(uid);
    let summary = summary(node, &usage, disks.as_deref(), &volumes);
    let mut response = json_text(summary.to_string());
    let window = usage.window.map(duration::format);
    if let Some(window) = window.and_then(|window| HeaderValue::from_bytes(window.as_bytes()).ok())
    {
        response.headers_mut().insert(CPU_WINDOW_HEADER, window);
    }
    response
}

/// The figures of a pod's volumes, by its uid.
type Volumes<'a> = &'a dyn Fn(&str) -> Vec<Value>;

/// The summary; only CPU and memory without the usage of disks. Pure.
fn summary(node: &str, usage: &Usage, disks: Option<&DiskUsage>, volumes: Volumes<'_>) -> Value {
    let mut stats = measured(&usage.node);
    stats["nodeName"] = node.into();
    let system = usage.system.iter().map(|(name, group)| named(name, group));
    stats["systemContainers"] = system.collect();
    if let Some(disks) = disks {
        let at = disks.at;
        stats["network"] = network(usage.node.at, &usage.interfaces);
        stats["fs"] = file_system(at, disks.node.as_ref(), None);
        let images = file_system(at, disks.images.as_ref(), None);
        stats["runtime"] = json!({"imageFs": images, "containerFs": images});
    }
    let pods = usage.pods.iter().map(|one| pod(one, disks, volumes));
    json!({"node": stats, "pods": pods.collect::<Vec<_>>()})
}

fn pod(usage: &PodUsage, disks: Option<&DiskUsage>, volumes: Volumes<'_>) -> Value {
    let mut stats = measured(&usage.total);
    let pod = &usage.pod;
    stats["podRef"] = json!({"name": pod.name(), "namespace": pod.namespace(), "uid": pod.uid()});
    let mut containers: Vec<Value> =
        usage.containers.iter().map(|one| named(&one.name, &one.usage)).collect();
    if let Some(disks) = disks {
        let mut total = disks.empty_dirs.get(pod.uid()).copied().unwrap_or_default();
        for (container, stats) in usage.containers.iter().zip(&mut containers) {
            let of = |of: &std::collections::BTreeMap<String, DirectoryUsage>| {
                of.get(&container.id).copied().unwrap_or_default()
            };
            let (layer, logs) = (of(&disks.layers), of(&disks.logs));
            stats["rootfs"] = file_system(disks.at, disks.images.as_ref(), Some(layer));
            stats["logs"] = file_system(disks.at, disks.node.as_ref(), Some(logs));
            total += layer;
            total += logs;
        }
        stats["ephemeral-storage"] = file_system(disks.at, disks.node.as_ref(), Some(total));
        stats["network"] = network(usage.total.at, &usage.interfaces);
        stats["volume"] = volumes(pod.uid()).into();
        // The sandbox has one process.
        let processes =
            usage.containers.iter().filter_map(|container| container.usage.stats.processes);
        stats["process_stats"] = json!({"process_count": processes.sum::<u64>() + 1});
    }
    stats["containers"] = containers.into();
    stats
}

fn named(name: &str, group: &Measured) -> Value {
    let mut stats = measured(group);
    stats["name"] = name.into();
    stats
}

/// Start time, CPU, memory and swap of a group of processes.
fn measured(group: &Measured) -> Value {
    let at = group.at;
    let stats = &group.stats;
    let limit = stats.memory_limit.zip(stats.working_set);
    let mut all = json!({
        "startTime": group.started.map(meta::time),
        "cpu": fields(at, &[
            ("usageNanoCores", group.nanocores),
            ("usageCoreNanoSeconds", stats.cpu),
        ]),
        "memory": fields(at, &[
            ("availableBytes", limit.map(|(limit, used)| limit.saturating_sub(used))),
            ("usageBytes", stats.memory),
            ("workingSetBytes", stats.working_set),
            ("rssBytes", stats.rss),
            ("pageFaults", stats.page_faults),
            ("majorPageFaults", stats.major_page_faults),
        ]),
        "swap": fields(at, &[("swapUsageBytes", stats.swap)]),
    });
    for (resource, pressure) in ["cpu", "memory", "io"].iter().zip(stats.pressure) {
        if let Some(Pressure { some, full }) = pressure {
            all[resource]["time"] = meta::time(at).into();
            all[resource]["psi"] = json!({"full": stall(full), "some": stall(some)});
        }
    }
    all
}

fn stall(Stall { total, averages: [avg10, avg60, avg300] }: Stall) -> Value {
    json!({"total": total, "avg10": avg10, "avg60": avg60, "avg300": avg300})
}

/// The known values, with their time.
fn fields(at: Timestamp, values: &[(&str, Option<u64>)]) -> Value {
    let known =
        values.iter().filter_map(|(name, value)| Some(((*name).to_owned(), (*value)?.into())));
    let time = ("time".to_owned(), Value::from(meta::time(at)));
    Value::Object(std::iter::once(time).chain(known).collect::<Map>())
}

fn network(at: Timestamp, interfaces: &[Interface]) -> Value {
    let all = interfaces.iter().map(|interface| {
        let Traffic { bytes: rx_bytes, errors: rx_errors, .. } = interface.received;
        let Traffic { bytes: tx_bytes, errors: tx_errors, .. } = interface.sent;
        json!({
            "name": interface.name, "rxBytes": rx_bytes, "rxErrors": rx_errors,
            "txBytes": tx_bytes, "txErrors": tx_errors,
        })
    });
    let all: Vec<Value> = all.collect();
    let default = all.iter().find(|interface| interface["name"] == DEFAULT_INTERFACE);
    let mut stats = default.cloned().unwrap_or_else(|| json!({"name": ""}));
    stats["time"] = meta::time(at).into();
    stats["interfaces"] = all.into();
    stats
}

/// Returns a file system's stats. The usage is `used` if given, and otherwise `disk.used`.
fn file_system(at: Timestamp, disk: Option<&FileSystem>, used: Option<DirectoryUsage>) -> Value {
    let Some(disk) = disk else { return Value::Null };
    let used = used.unwrap_or(disk.used);
    fields(
        at,
        &[
            ("availableBytes", Some(disk.bytes.available)),
            ("capacityBytes", Some(disk.bytes.capacity)),
            ("usedBytes", Some(used.bytes)),
            ("inodesFree", Some(disk.inodes.available)),
            ("inodes", Some(disk.inodes.capacity)),
            ("inodesUsed", Some(used.inodes)),
        ],
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::samples;

    #[test]
    fn summary_has_the_format_of_kubernetes() {
        let (usage, disks) = (samples::usage(), samples::disks());
        let volumes = |uid: &str| vec![json!({"name": uid})];
        let whole = summary("n1", &usage, Some(&disks), &volumes);
        assert_eq!(
            whole["node"]["cpu"],
            json!({
                "time": "1970-01-01T00:33:20Z",
                "usageNanoCores": 9_000_000,
                "usageCoreNanoSeconds": 9_000_000_000_u64,
            })
        );
        assert_eq!(whole["node"]["systemContainers"][0]["name"], "pods");
        let pod = &whole["pods"][1];
        assert_eq!(pod["podRef"], json!({"name": "b", "namespace": "shop", "uid": "uid-b"}));
        assert_eq!(pod["containers"][0]["memory"]["workingSetBytes"], 4096);
        assert_eq!(pod["containers"][0]["logs"]["usedBytes"], 6);
        assert_eq!(pod["ephemeral-storage"]["usedBytes"], 5 + 6 + 7);
        assert_eq!(
            (&pod["network"]["rxBytes"], &pod["network"]["txBytes"]),
            (&7.into(), &8.into())
        );
        assert_eq!(pod["process_stats"]["process_count"], 4 + 1);
        assert_eq!(pod["volume"], json!([{"name": "uid-b"}]));
        let brief = summary("n1", &usage, None, &volumes);
        assert_eq!(brief["pods"][1]["cpu"], pod["cpu"]);
        assert!(brief["pods"][1].get("network").is_none() && brief["node"].get("fs").is_none());
    }
}
