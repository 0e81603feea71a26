//! Settings of a worker: images, isolation, shutdown, labels and taints.

mod cloud;
mod registration;
mod shutdown;

use std::{collections::BTreeMap, num::NonZeroU16, path::PathBuf, time::Duration};

use anyhow::{Result, anyhow, bail, ensure};
use k8s_openapi::api::core::v1::Taint;
use kontiki_files::read_if_exists;
use kontiki_kubelet::{
    Options, images,
    images::{providers, records::Verification},
    node::{cloud::CloudOptions, shutdown::plan::Periods},
    pod::backoff,
    runtime::{
        containerd::ContainerdOptions, features::selinux_is_enabled, handlers,
        registries::Registries,
    },
};

use crate::{list, table::settings};

settings! {
    pub(crate) struct WorkerSettings {
        /// Mirrors, credentials and TLS settings of registries
        private_registry: PathBuf, "FILE", default "/etc/kontiki/registries.yaml";
        /// Never ask a registry itself if it has mirrors
        disable_default_registry_endpoint: bool;
        /// Images that are pulled at once
        max_parallel_image_pulls: NonZeroU16, "NUMBER", default "5";
        /// File with a CredentialProviderConfig, or a folder of such files
        image_credential_provider_config: PathBuf, "PATH";
        /// Folder with the programs of the credential providers
        image_credential_provider_bin_dir: PathBuf, "DIR";
        /// Which images on the node a pod needs credentials for: NeverVerify,
        /// NeverVerifyPreloadedImages, NeverVerifyAllowlistedImages or AlwaysVerify
        image_pull_credentials_verification_policy: String, "POLICY",
            default "NeverVerifyPreloadedImages";
        /// With NeverVerifyAllowlistedImages: images without a tag, or PREFIX/*
        preloaded_images_verification_allowlist: Vec<String>, "IMAGES";
        /// Handlers for RuntimeClasses, besides the well-known ones that are installed
        runtime_handlers: Vec<String>, "NAME=PROGRAM";
        /// Handler of pods without a RuntimeClass
        default_runtime: String, "NAME", default "runc";
        /// Folder with *.toml files that are merged into containerd's configuration
        containerd_config_dir: PathBuf, "DIR", default "/etc/kontiki/containerd.d";
        /// Use the seccomp profile RuntimeDefault for containers that name none
        seccomp_default: bool;
        /// Give containers SELinux labels
        selinux: bool;
        /// The longest back-off of a container that keeps exiting, from 1s to 5m
        max_container_restart_period: Duration, "TIME", default "5m";
        /// Let users who may read this node's /var/log query its journal too
        enable_system_log_query: bool;
        /// How long a shutdown of the machine is delayed to terminate pods; 0 disables that
        shutdown_grace_period: Duration, "TIME", default "30s";
        /// The last part of --shutdown-grace-period, for critical pods
        shutdown_grace_period_critical_pods: Duration, "TIME", default "10s",
            prose "or 0s if --shutdown-grace-period is set";
        /// In place of --shutdown-grace-period: the time for pods from each priority on
        shutdown_grace_period_by_pod_priority: Vec<String>, "PRIORITY=TIME",
            with allow_hyphen_values;
        /// Labels of this node
        node_labels: Vec<String>, "KEY=VALUE";
        /// Taints that this node has when it first registers
        register_with_taints: Vec<String>, "KEY[=VALUE]:EFFECT";
        /// Addresses that lead to this node from outside, one for each family
        node_external_ip: Vec<String>, "IP";
        /// The name of this machine at its cloud, for the Node's spec.providerID
        provider_id: String, "ID";
        /// With "external", a cloud's controller initialises this node and sets its addresses
        cloud_provider: String, "NAME";
    }
}

#[derive(Clone, Debug)]
pub struct Worker {
    images: images::Options,
    pub containerd: ContainerdOptions,
    seccomp_default: bool,
    max_container_restart_period: Duration,
    enable_system_log_query: bool,
    shutdown: Periods,
    labels: BTreeMap<String, String>,
    taints: Vec<Taint>,
    pub cloud: CloudOptions,
}

impl Worker {
    /// Validates the settings. `endpoint` is the value of `--container-runtime-endpoint`.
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
        ensure!(
            endpoint.is_none()
                || (settings.default_runtime.is_none() && settings.containerd_config_dir.is_none()),
            "--default-runtime and --containerd-config-dir are for the containerd that Kontiki \
             starts; with --container-runtime-endpoint, configure that containerd itself"
        );
        Ok(Worker {
            images: images(settings)?,
            containerd,
            seccomp_default: settings.seccomp_default.unwrap_or(false),
            max_container_restart_period: max_container_restart_period(settings)?,
            enable_system_log_query: settings.enable_system_log_query.unwrap_or(false),
            shutdown: shutdown::periods(settings)?,
            labels: list::parse(
                "--node-labels",
                settings.node_labels.as_deref(),
                registration::label,
            )?,
            cloud: cloud::options(settings)?,
            taints: registration::taints(settings.register_with_taints.as_deref())?,
        })
    }

    pub fn apply(&self, options: &mut Options) {
        options.images = self.images.clone();
        options.containerd = self.containerd.clone();
        options.seccomp_default = self.seccomp_default;
        options.max_container_restart_period = self.max_container_restart_period;
        options.enable_system_log_query = self.enable_system_log_query;
        options.shutdown.periods = self.shutdown.clone();
        options.node_labels = self.labels.clone();
        options.node_taints = self.taints.clone();
        options.cloud = self.cloud.clone();
    }
}

fn max_container_restart_period(settings: &WorkerSettings) -> Result<Duration> {
    let period = settings.max_container_restart_period();
    ensure!(
        (Duration::from_secs(1)..=backoff::LIMIT).contains(&period),
        "--max-container-restart-period {period:?} is out of range; choose a time from 1s to {:?}",
        backoff::LIMIT
    );
    Ok(period)
}

fn containerd(settings: &WorkerSettings) -> Result<ContainerdOptions> {
    let path = settings.private_registry();
    let mut registries = match read_if_exists(&path)? {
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
        list::parse("--runtime-handlers", settings.runtime_handlers.as_deref(), handlers::parse)?;
    let default_handler = settings.default_runtime();
    let known = handlers::known(&handlers);
    ensure!(
        default_handler == handlers::RUNC || known.contains_key(&default_handler),
        "--default-runtime {default_handler:?} is unknown; add it to --runtime-handlers, or choose \
         among runc, {}",
        Vec::from_iter(known.into_keys()).join(", ")
    );
    Ok(ContainerdOptions {
        registries,
        handlers,
        default_handler,
        drop_in_dir: Some(settings.containerd_config_dir()),
        standard_netns_dir: true,
        selinux,
        ..ContainerdOptions::default()
    })
}

fn images(settings: &WorkerSettings) -> Result<images::Options> {
    let config = &settings.image_credential_provider_config;
    let providers = match (config, &settings.image_credential_provider_bin_dir) {
        (Some(config), Some(bin_dir)) => providers::config::load(config, bin_dir)
            .map_err(|problem| anyhow!("--image-credential-provider-config: {problem}"))?,
        (None, None) => Vec::new(),
        _ => bail!(
            "--image-credential-provider-config and --image-credential-provider-bin-dir go together"
        ),
    };
    let policy = settings.image_pull_credentials_verification_policy();
    let allowlist = settings.preloaded_images_verification_allowlist.clone().unwrap_or_default();
    let verification = Verification::parse(&policy, allowlist)
        .map_err(|problem| anyhow!("--image-pull-credentials-verification-policy: {problem}"))?;
    let parallel_pulls_max = settings.max_parallel_image_pulls();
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
    fn shutdown_is_graceful_unless_it_is_disabled() {
        for (yaml, total, critical) in [
            ("{}", 30, 10),
            ("shutdown-grace-period: 0", 0, 0),
            ("shutdown-grace-period: 0s", 0, 0),
            ("shutdown-grace-period: 5s", 5, 0),
            ("shutdown-grace-period-critical-pods: 5s", 30, 5),
        ] {
            let [total, critical] = [total, critical].map(Duration::from_secs);
            assert_eq!(
                worker(yaml, None).unwrap().shutdown,
                Periods::Total { total, critical },
                "{yaml}"
            );
        }
    }

    #[test]
    fn invalid_settings_are_refused() {
        for (yaml, expected) in [
            ("private-registry: /absent", "there is no file /absent"),
            ("max-parallel-image-pulls: 0", "nonzero"),
            ("max-container-restart-period: 999ms", "999ms is out of range"),
            ("max-container-restart-period: 301s", "from 1s to 300s"),
            ("image-credential-provider-config: /a", "go together"),
            ("image-pull-credentials-verification-policy: x", "\"x\" is not one of NeverVerify"),
            ("runtime-handlers: [a=/etc]", "--runtime-handlers: \"/etc\" is no executable"),
            ("default-runtime: a", "--default-runtime \"a\" is unknown"),
            ("cloud-provider: aws", "\"aws\" is not built in"),
            ("node-external-ip: [a.example]", "is not an IP address"),
            ("node-external-ip: ['::ffff:127.0.0.1']", "cannot reach a node at 127.0.0.1"),
            ("node-external-ip: [192.0.2.1, 192.0.2.2]", "one address of each family"),
            ("{cloud-provider: external, node-external-ip: [192.0.2.1]}", "remove --node-ext"),
            ("node-labels: [ssd]", "--node-labels: \"ssd\" is not KEY=VALUE"),
            ("node-labels: [a=b c]", "--node-labels: \"b c\": "),
            ("node-labels: [node-role.kubernetes.io/worker=]", "kubectl label node"),
            ("register-with-taints: [a=b]", "is not KEY[=VALUE]:EFFECT"),
            ("register-with-taints: ['a:Never']", "is not KEY[=VALUE]:EFFECT"),
            ("register-with-taints: ['a=1:NoExecute', 'a=2:NoExecute']", "a:NoExecute twice"),
            ("shutdown-grace-period-critical-pods: 1m", "is a part of --shutdown-grace-period"),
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
        assert!(worker("max-container-restart-period: 1s", None).is_ok());
        assert!(worker("default-runtime: nvidia", None).is_ok());
        assert!(worker("default-runtime: nvidia", Some("/run/a.sock")).is_err());
        assert!(worker("runtime-handlers: [a=sh]", None).is_ok());
        assert!(worker("runtime-handlers: [a=sh]", Some("/run/a.sock")).is_err());
    }
}
