//! Turns a KubeletConfiguration into flags, so that both are translated alike.

use kontiki_command::object::{items, text};
use kontiki_json::Value;

use super::is_among;
use crate::flags::Flags;

/// The fields whose flags do not have their names, with dashes between the words.
const RENAMED: &[(&str, &str)] = &[
    ("cpuCFSQuota", "cpu-cfs-quota"),
    ("cpuCFSQuotaPeriod", "cpu-cfs-quota-period"),
    ("imageGCHighThresholdPercent", "image-gc-high-threshold"),
    ("imageGCLowThresholdPercent", "image-gc-low-threshold"),
    ("imageMaximumGCAge", "image-maximum-gc-age"),
    ("imageMinimumGCAge", "minimum-image-ttl-duration"),
    ("podPidsLimit", "pod-max-pids"),
    ("providerID", "provider-id"),
    ("reservedSystemCPUs", "reserved-cpus"),
    ("singleProcessOOMKill", "single-process-oom-kill"),
];

/// The fields that are harmless to lose and whose names give no flag that is known to be.
const HARMLESS: &str = "
    apiVersion authentication authorization cgroupsPerQOS clusterDNS configMapAndSecretChangeDetectionStrategy
    containerLogMaxWorkers containerLogMonitorInterval contentType enableContentionProfiling
    enableDebugFlagsHandler enableProfilingHandler eventRecordQPS failCgroupV1 iptablesDropBit
    iptablesMasqueradeBit kind kubeAPIBurst kubeAPIQPS logging makeIPTablesUtilChains
    memoryThrottlingFactor mergeDefaultEvictionSettings nodeLeaseDurationSeconds
    nodeStatusReportFrequency registerWithTaints registryPullQPS serverTLSBootstrap staticPodPath";

/// The thresholds that `mergeDefaultEvictionSettings` adds.
const DEFAULT_EVICTION: [(&str, &str); 5] = [
    ("memory.available", "100Mi"),
    ("nodefs.available", "10%"),
    ("nodefs.inodesFree", "5%"),
    ("imagefs.available", "15%"),
    ("imagefs.inodesFree", "5%"),
];

pub(super) fn flags(config: &Value) -> Flags {
    let mut flags = Flags::default();
    for (field, value) in config.as_object().into_iter().flatten() {
        if is_unset(value) || is_among(HARMLESS, field) {
            continue;
        }
        let (name, values) = match field.as_str() {
            "crashLoopBackOff" => (
                "max-container-restart-period".to_owned(),
                values(&value["maxContainerRestartPeriod"]),
            ),
            "memorySwap" => ("swap-behavior".to_owned(), values(&value["swapBehavior"])),
            "evictionHard" => {
                let mut thresholds = pairs(value, "<");
                if config["mergeDefaultEvictionSettings"] == true {
                    let defaults = DEFAULT_EVICTION.iter();
                    let missing = defaults.filter(|(signal, _)| value[*signal].is_null());
                    thresholds.extend(missing.map(|(signal, least)| format!("{signal}<{least}")));
                }
                (flag_name(field), thresholds)
            }
            "evictionSoft" => (flag_name(field), pairs(value, "<")),
            "reservedMemory" => {
                let nodes = items(value).iter().map(|node| {
                    let number = node["numaNode"].as_i64().unwrap_or(0);
                    format!("{number}:{}", pairs(&node["limits"], "=").join(","))
                });
                (flag_name(field), vec![nodes.collect::<Vec<_>>().join(";")])
            }
            "shutdownGracePeriodByPodPriority" => {
                let periods = items(value).iter().map(|period| {
                    let priority = period["priority"].as_i64().unwrap_or(0);
                    let seconds = period["shutdownGracePeriodSeconds"].as_i64().unwrap_or(0);
                    format!("{priority}={seconds}s")
                });
                (flag_name(field), periods.collect())
            }
            _ => (flag_name(field), values(value)),
        };
        flags.set(&name, values);
    }
    flags
}

/// Whether a field has Go's zero value, which kubeadm writes for the default. `false` is a choice.
fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(_) => false,
        Value::Number(_) => *value == 0,
        Value::String(_) => matches!(text(value), "" | "0s"),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.is_empty(),
    }
}

fn flag_name(field: &str) -> String {
    if let Some((_, name)) = RENAMED.iter().find(|(known, _)| *known == field) {
        return (*name).to_owned();
    }
    let mut name = String::new();
    let mut follows_lowercase = false;
    for letter in field.chars() {
        if letter.is_ascii_uppercase() && follows_lowercase {
            name.push('-');
        }
        follows_lowercase = letter.is_ascii_lowercase();
        name.push(letter.to_ascii_lowercase());
    }
    name
}

fn values(value: &Value) -> Vec<String> {
    match value {
        Value::Null => Vec::new(),
        Value::Array(items) => items.iter().map(scalar).collect(),
        Value::Object(_) => pairs(value, "="),
        _ => vec![scalar(value)],
    }
}

fn pairs(map: &Value, separator: &str) -> Vec<String> {
    let members = map.as_object().into_iter().flatten();
    members.map(|(key, value)| format!("{key}{separator}{}", scalar(value))).collect()
}

fn scalar(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
