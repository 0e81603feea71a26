//! Settings of a worker: images, isolation, shutdown, labels and taints.

mod registration;
mod shutdown;

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use anyhow::anyhow;
use anyhow::bail;
use anyhow::ensure;
use clap::Args;
use k8s_openapi::api::core::v1::Taint;
use kontiki_kubelet::Options;
use kontiki_kubelet::images;
use kontiki_kubelet::images::providers;
use kontiki_kubelet::images::records::Verification;
use kontiki_kubelet::node::shutdown::plan::Periods;
use kontiki_kubelet::runtime::containerd::ContainerdOptions;
use kontiki_kubelet::runtime::features::selinux_is_enabled;
use kontiki_kubelet::runtime::handlers;
use kontiki_kubelet::runtime::registries::Registries;
use serde::Deserialize;
use serde::Serialize;

use kontiki_command::duration;
use kontiki_files::read_if_exists;

const REGISTRIES: &str = "/etc/kontiki/registries.yaml";

/// Flags, variables and file keys.
#[derive(Args, Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub(crate) struct WorkerSettings {
    /// Mirrors, credentials and TLS settings of registries [default: /etc/kontiki/registries.yaml]
    #[arg(long, env = "KONTIKI_PRIVATE_REGISTRY", value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    private_registry: Option<PathBuf>,
    /// Never ask a registry itself if it has mirrors
    #[arg(long, env = "KONTIKI_DISABLE_DEFAULT_REGISTRY_ENDPOINT", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    disable_default_registry_endpoint: Option<bool>,
    /// Images that are pulled at once [default: 5]
    #[arg(long, env = "KONTIKI_MAX_PARALLEL_IMAGE_PULLS", value_name = "NUMBER")]
    #[serde(skip_serializing_if = "Option::is_none")]
    max_parallel_image_pulls: Option<NonZeroU16>,
    /// File with a CredentialProviderConfig, or a folder of such files
    #[arg(long, env = "KONTIKI_IMAGE_CREDENTIAL_PROVIDER_CONFIG", value_name = "PATH")]
    #[serde(skip_serializing_if = "Option::is_none")]
    image_credential_provider_config: Option<PathBuf>,
    /// Folder with the programs of the credential providers
    #[arg(long, env = "KONTIKI_IMAGE_CREDENTIAL_PROVIDER_BIN_DIR", value_name = "DIR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    image_credential_provider_bin_dir: Option<PathBuf>,
    /// Which images on the node a pod needs credentials for: NeverVerify,
    /// NeverVerifyPreloadedImages, NeverVerifyAllowlistedImages or AlwaysVerify [default:
    /// NeverVerifyPreloadedImages]
    #[arg(long, env = "KONTIKI_IMAGE_PULL_CREDENTIALS_VERIFICATION_POLICY", value_name = "POLICY")]
    #[serde(skip_serializing_if = "Option::is_none")]
    image_pull_credentials_verification_policy: Option<String>,
    /// With NeverVerifyAllowlistedImages: images without a tag, or PREFIX/*
    #[arg(
        long,
        env = "KONTIKI_PRELOADED_IMAGES_VERIFICATION_ALLOWLIST",
        value_name = "IMAGES",
        value_delimiter = ','
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    preloaded_images_verification_allowlist: Option<Vec<String>>,
    /// Handlers for RuntimeClasses, besides the well-known ones that are installed
    #[arg(
        long,
        env = "KONTIKI_RUNTIME_HANDLERS",
        value_name = "NAME=PROGRAM",
        value_delimiter = ','
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    runtime_handlers: Option<Vec<String>>,
    /// Use the seccomp profile RuntimeDefault for containers that name none
    #[arg(long, env = "KONTIKI_SECCOMP_DEFAULT", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    seccomp_default: Option<bool>,
    /// Give containers SELinux labels
    #[arg(long, env = "KONTIKI_SELINUX", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    selinux: Option<bool>,
    /// How long a shutdown of the machine is delayed to terminate pods [default: 0s, not at all]
    #[arg(long, env = "KONTIKI_SHUTDOWN_GRACE_PERIOD", value_name = "TIME", value_parser = duration::parse)]
    #[serde(skip_serializing_if = "Option::is_none", with = "duration::option")]
    shutdown_grace_period: Option<Duration>,
    /// The last part of --shutdown-grace-period, for critical pods [default: 0s]
    #[arg(long, env = "KONTIKI_SHUTDOWN_GRACE_PERIOD_CRITICAL_PODS", value_name = "TIME", value_parser = duration::parse)]
    #[serde(skip_serializing_if = "Option::is_none", with = "duration::option")]
    shutdown_grace_period_critical_pods: Option<Duration>,
    /// In place of --shutdown-grace-period: the time for pods from each priority on
    #[arg(
        long,
        env = "KONTIKI_SHUTDOWN_GRACE_PERIOD_BY_POD_PRIORITY",
        value_name = "PRIORITY=TIME",
        value_delimiter = ',',
        allow_hyphen_values = true
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    shutdown_grace_period_by_pod_priority: Option<Vec<String>>,
    /// Labels of this node
    #[arg(long, env = "KONTIKI_NODE_LABELS", value_name = "KEY=VALUE", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Option::is_none")]
    node_labels: Option<Vec<String>>,
    /// Taints that this node has when it first registers
    #[arg(
        long,
        env = "KONTIKI_REGISTER_WITH_TAINTS",
        value_name = "KEY[=VALUE]:EFFECT",
        value_delimiter = ','
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    register_with_taints: Option<Vec<String>>,
}

/// Validated settings.
#[derive(Clone, Debug)]
pub struct Worker {
    images: images::Options,
    containerd: ContainerdOptions,
    seccomp_default: bool,
    shutdown: Periods,
    labels: BTreeMap<String, String>,
    taints: Vec<Taint>,
}

impl Worker {
    /// `endpoint` is that of `--container-runtime-endpoint`.
    pub(super) fn from_settings(
        settings: &WorkerSettings,
        endpoint: Option<&str>,
    ) -> Result<Worker> {
        let containerd = containerd(settings)?;
        let ContainerdOptions { registries, handlers, selinux, .. } = &containerd;
        ensure!(
            endpoint.is_none() || (registries.is_empty() && handlers.is_empty() && !selinux),
            "registries.yaml, --runtime-handlers and --selinux are for the containerd that Kontiki \
             starts; with --container-runtime-endpoint, configure that containerd itself"
        );
        Ok(Worker {
            images: images(settings)?,
            containerd,
            seccomp_default: settings.seccomp_default.unwrap_or(false),
            shutdown: shutdown::periods(settings)?,
            labels: each("--node-labels", settings.node_labels.as_deref(), registration::label)?,
            taints: registration::taints(settings.register_with_taints.as_deref())?,
        })
    }

    /// Sets a kubelet's options.
    pub fn apply(&self, options: &mut Options) {
        options.images = self.images.clone();
        options.containerd = self.containerd.clone();
        options.seccomp_default = self.seccomp_default;
        options.shutdown.periods = self.shutdown.clone();
        options.node_labels = self.labels.clone();
        options.node_taints = self.taints.clone();
    }
}

/// Parses the items of a list.
fn each<T, All: FromIterator<T>>(
    flag: &str,
    list: Option<&[String]>,
    parse: fn(&str) -> Result<T, String>,
) -> Result<All> {
    let items = list.into_iter().flatten().map(|item| item.trim()).filter(|item| !item.is_empty());
    items.map(|item| parse(item).map_err(|problem| anyhow!("{flag}: {problem}"))).collect()
}

fn containerd(settings: &WorkerSettings) -> Result<ContainerdOptions> {
    let path = settings.private_registry.as_deref().unwrap_or(Path::new(REGISTRIES));
    let mut registries = match read_if_exists(path)? {
        Some(text) => {
            Registries::parse(&text).map_err(|problem| anyhow!("{}: {problem}", path.display()))?
        }
        None if settings.private_registry.is_none() => Registries::default(),
        None => bail!("--private-registry: there is no file {}", path.display()),
    };
    registries.mirrors_only = settings.disable_default_registry_endpoint.unwrap_or(false);
    let selinux = settings.selinux.unwrap_or(false);
    ensure!(!selinux || selinux_is_enabled(), "--selinux: SELinux is not enabled on this host");
    let handlers =
        each("--runtime-handlers", settings.runtime_handlers.as_deref(), handlers::parse)?;
    Ok(ContainerdOptions { registries, handlers, selinux, ..ContainerdOptions::default() })
}

fn images(settings: &WorkerSettings) -> Result<images::Options> {
    let default = images::Options::default();
    let config = &settings.image_credential_provider_config;
    let providers = match (config, &settings.image_credential_provider_bin_dir) {
        (Some(config), Some(bin_dir)) => providers::config::load(config, bin_dir)
            .map_err(|problem| anyhow!("--image-credential-provider-config: {problem}"))?,
        (None, None) => Vec::new(),
        _ => bail!(
            "--image-credential-provider-config and --image-credential-provider-bin-dir go together"
        ),
    };
    let policy = settings.image_pull_credentials_verification_policy.as_deref();
    let allowlist = settings.preloaded_images_verification_allowlist.clone().unwrap_or_default();
    let verification =
        Verification::parse(policy.unwrap_or(default.verification.name()), allowlist).map_err(
            |problem| anyhow!("--image-pull-credentials-verification-policy: {problem}"),
        )?;
    let parallel_pulls_max =
        settings.max_parallel_image_pulls.unwrap_or(default.parallel_pulls_max);
    Ok(images::Options { parallel_pulls_max, providers, verification })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn worker(yaml: &str, endpoint: Option<&str>) -> Result<Worker> {
        Worker::from_settings(&serde_saphyr::from_str(yaml)?, endpoint)
    }

    #[test]
    fn labels_taints_and_periods_are_read() {
        let yaml = "node-labels: [topology.kubernetes.io/zone=a, ssd=]\n\
                    register-with-taints: ['gpu=yes:NoSchedule', 'gpu:NoExecute']\n\
                    shutdown-grace-period-by-pod-priority: [-10=1m, 1000=5s]";
        let worker = worker(yaml, None).unwrap();
        assert_eq!(
            kontiki_json::json!([worker.labels, worker.taints]),
            kontiki_json::json!([
                { "ssd": "", "topology.kubernetes.io/zone": "a" },
                [
                    { "key": "gpu", "value": "yes", "effect": "NoSchedule" },
                    { "key": "gpu", "effect": "NoExecute" },
                ],
            ])
        );
        assert_eq!(worker.shutdown.total(), Duration::from_secs(65));
    }

    #[test]
    fn invalid_settings_are_refused() {
        for (yaml, expected) in [
            ("private-registry: /absent", "there is no file /absent"),
            ("max-parallel-image-pulls: 0", "nonzero"),
            ("image-credential-provider-config: /a", "go together"),
            ("image-pull-credentials-verification-policy: x", "\"x\" is not one of NeverVerify"),
            ("runtime-handlers: [a=/absent]", "--runtime-handlers: \"/absent\" is no executable"),
            ("node-labels: [ssd]", "--node-labels: \"ssd\" is not KEY=VALUE"),
            ("node-labels: [a=b c]", "--node-labels: \"b c\": "),
            ("node-labels: [node-role.kubernetes.io/worker=]", "kubectl label node"),
            ("register-with-taints: [a=b]", "is not KEY[=VALUE]:EFFECT"),
            ("register-with-taints: ['a:Never']", "is not KEY[=VALUE]:EFFECT"),
            ("register-with-taints: ['a=1:NoExecute', 'a=2:NoExecute']", "a:NoExecute twice"),
            ("shutdown-grace-period-critical-pods: 5s", "is a part of --shutdown-grace-period"),
            ("shutdown-grace-period: 500ms", "whole seconds"),
            ("shutdown-grace-period-by-pod-priority: [high=1s]", "is not PRIORITY=TIME"),
            ("shutdown-grace-period-by-pod-priority: [0=1s, 0=2s]", "a priority twice"),
            (
                "{shutdown-grace-period: 9s, shutdown-grace-period-by-pod-priority: [0=1s]}",
                "either",
            ),
        ] {
            let problem = worker(yaml, None).unwrap_err().to_string();
            assert!(problem.contains(expected), "{yaml}: {problem}");
        }
        assert_eq!(worker("selinux: true", None).is_ok(), selinux_is_enabled());
        assert!(worker("runtime-handlers: [a=sh]", None).is_ok());
        assert!(worker("runtime-handlers: [a=sh]", Some("/run/a.sock")).is_err());
    }
}
