//! `/configz`: the options in effect, as a `KubeletConfiguration`. It has no credentials. Pure.

use kontiki_api::{duration::format, quantity::Quantity};
use kontiki_json::{Map, Value, json};

use crate::{
    images::records::Verification,
    node::{
        pinning::topology::format_list,
        pressure::{Threshold, ThresholdValue},
        runtime_startup,
        shutdown::plan::Periods,
    },
    options::Options,
    resources::{hierarchy::Driver, reserved::Reserved},
};

/// The body of the response.
pub(super) fn configz(options: &Options, driver: Driver) -> Value {
    let parts = [node, containers, resources, eviction, shutdown].map(|part| part(options));
    let chosen = json!({ "cgroupDriver": driver.name() });
    let fields = parts.iter().chain([&chosen]).filter_map(Value::as_object).flatten();
    let is_set = |value: &Value| ![json!(null), json!([]), json!({})].contains(value);
    let set = fields.filter(|(_, value)| is_set(value));
    let config: Map = set.map(|(key, value)| (key.clone(), value.clone())).collect();
    json!({ "kubeletconfig": config })
}

fn node(options: &Options) -> Value {
    json!({
        "kind": "KubeletConfiguration",
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "enableServer": true,
        "enableSystemLogHandler": true,
        "enableSystemLogQuery": options.enable_system_log_query,
        "address": options.listen.ip(),
        "port": options.listen.port(),
        "authentication": { "anonymous": { "enabled": false }, "webhook": { "enabled": true } },
        "authorization": { "mode": "Webhook" },
        "rotateCertificates": true,
        "staticPodPath": options.manifest_dir.as_ref().map(|path| path.to_string_lossy()),
        "clusterDomain": options.cluster_domain,
        "clusterDNS": options.cluster_dns,
        "nodeStatusUpdateFrequency": format(options.status_update_interval),
        "nodeLeaseDurationSeconds": options.lease_duration.as_secs(),
        "registerNode": true,
        "registerWithTaints": options.node_taints,
    })
}

fn containers(options: &Options) -> Value {
    let images = &options.images;
    let allowlist = match &images.verification {
        Verification::NeverVerifyAllowlistedImages(list) => Some(list),
        _ => None,
    };
    json!({
        "containerRuntimeEndpoint": format!("unix://{}", runtime_startup::socket(options).display()),
        "serializeImagePulls": images.parallel_pulls_max.get() == 1,
        "maxParallelImagePulls": images.parallel_pulls_max,
        "imagePullCredentialsVerificationPolicy": images.verification.name(),
        "preloadedImagesVerificationAllowlist": allowlist,
        "imageMinimumGCAge": format(options.image_minimum_gc_age),
        "imageMaximumGCAge": format(options.image_maximum_gc_age.unwrap_or_default()),
        "imageGCHighThresholdPercent": options.image_gc_high_threshold_percent,
        "imageGCLowThresholdPercent": options.image_gc_low_threshold_percent,
        "crashLoopBackOff": {
            "maxContainerRestartPeriod": format(options.max_container_restart_period),
        },
        "seccompDefault": options.seccomp_default,
        "allowedUnsafeSysctls": options.sysctls.unsafe_patterns(),
        "podLogsDir": options.pod_log_dir.to_string_lossy(),
        "containerLogMaxSize": bytes(options.log_size_max),
        "containerLogMaxFiles": options.log_files_max,
    })
}

fn resources(options: &Options) -> Value {
    let cpus = options.cpu_manager.as_ref();
    let cpu_options = cpus.map(|policy| {
        json!({
            "full-pcpus-only": policy.full_cores_only.to_string(),
            "strict-cpu-reservation": policy.strict_reservation.to_string(),
        })
    });
    json!({
        "cgroupRoot": options.cgroup_root,
        "cgroupsPerQOS": true,
        "enforceNodeAllocatable": ["pods"],
        "maxPods": options.max_pods,
        "podPidsLimit": options.pod_pids_limit.map_or(-1, i64::from),
        "systemReserved": reserved(options.system_reserved),
        "kubeReserved": reserved(options.kube_reserved),
        "cpuManagerPolicy": if cpus.is_some() { "static" } else { "none" },
        "cpuManagerPolicyOptions": cpu_options,
        "reservedSystemCPUs": cpus.map(|policy| format_list(&policy.reserved)),
        "memoryManagerPolicy": if options.memory_manager.is_some() { "Static" } else { "None" },
        "topologyManagerPolicy": "none",
        "failSwapOn": false,
        "memorySwap": { "swapBehavior": format!("{:?}", options.swap_behavior) },
    })
}

fn eviction(options: &Options) -> Value {
    let transition_period =
        options.eviction_pressure_transition_period.unwrap_or(Options::PRESSURE_TRANSITION_PERIOD);
    let soft = options.eviction_soft.iter();
    let periods = soft.clone().map(|one| (one.threshold.signal.name(), format(one.grace_period)));
    json!({
        "evictionHard": thresholds(&options.eviction_hard),
        "evictionSoft": thresholds(soft.map(|one| &one.threshold)),
        "evictionSoftGracePeriod": periods.collect::<Value>(),
        "evictionMinimumReclaim": thresholds(&options.eviction_minimum_reclaim),
        "evictionMaxPodGracePeriod": options.eviction_max_pod_grace_period.as_secs(),
        "evictionPressureTransitionPeriod": format(transition_period),
        "volumeStatsAggPeriod": format(options.volume_stats_agg_period),
    })
}

fn shutdown(options: &Options) -> Value {
    match &options.shutdown.periods {
        Periods::Total { total, critical } => json!({
            "shutdownGracePeriod": format(*total),
            "shutdownGracePeriodCriticalPods": format(*critical),
        }),
        Periods::ByPriority(ranges) => {
            let ranges = ranges.iter().map(|(priority, period)| {
                json!({ "priority": priority, "shutdownGracePeriodSeconds": period.as_secs() })
            });
            json!({ "shutdownGracePeriodByPodPriority": ranges.collect::<Value>() })
        }
    }
}

fn thresholds<'a>(all: impl IntoIterator<Item = &'a Threshold>) -> Value {
    let text = |value| match value {
        ThresholdValue::Amount(amount) => bytes(amount),
        ThresholdValue::Percent(percent) => format!("{percent}%"),
    };
    all.into_iter().map(|one| (one.signal.name(), text(one.value))).collect()
}

fn reserved(reserved: Reserved) -> Value {
    let all = [
        ("cpu", Quantity::from_millis(reserved.millicpu).to_string()),
        ("memory", bytes(reserved.memory)),
        ("ephemeral-storage", bytes(reserved.ephemeral_storage)),
        ("pid", reserved.pids.to_string()),
    ];
    all.into_iter().filter(|(_, amount)| amount != "0").collect()
}

fn bytes(amount: impl TryInto<i64>) -> String {
    Quantity::from_bytes(amount.try_into().unwrap_or(i64::MAX)).to_string()
}
