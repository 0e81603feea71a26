//! Flags for audit, with kube-apiserver's names.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use kontiki_access::audit::{
    self,
    webhook::{self, Batching, Mode, Throttle, Truncation},
};
use kontiki_files::text;

use crate::table::{refuse_given, settings};

settings! {
    pub(crate) struct AuditSettings {
        /// File with the audit policy
        audit_policy_file: PathBuf, "FILE";
        /// File of the audit log; - is standard output
        audit_log_path: PathBuf, "FILE";
        /// Megabytes after which the audit log begins a new file
        audit_log_maxsize: u64, "MB", default "100";
        /// Old files of the audit log to keep; 0 keeps all
        audit_log_maxbackup: usize, "NUMBER", default "100";
        /// Days to keep old files of the audit log; 0 is no limit
        audit_log_maxage: u32, "DAYS", default "366";
        /// Kubeconfig of a webhook that gets audit events
        audit_webhook_config_file: PathBuf, "FILE";
        /// Whether requests wait for the audit webhook: batch, blocking, blocking-strict
        audit_webhook_mode: String, "MODE", default "batch";
        /// Delay before a failed call of the audit webhook is repeated
        audit_webhook_initial_backoff: Duration, "TIME", default "10s";
        /// Version of the events for the audit webhook
        audit_webhook_version: String, "VERSION", default "audit.k8s.io/v1";
        /// Audit events that may wait for a batch
        audit_webhook_batch_buffer_size: u32, "NUMBER", default "10000";
        /// Most audit events in a batch
        audit_webhook_batch_max_size: u32, "NUMBER", default "400";
        /// Time after which a batch of audit events is sent although it is not full
        audit_webhook_batch_max_wait: Duration, "TIME", default "30s";
        /// Limit the rate of batches of audit events
        audit_webhook_batch_throttle_enable: bool, default "true";
        /// Batches of audit events per second
        audit_webhook_batch_throttle_qps: f64, "NUMBER", default "10";
        /// Batches of audit events at once after a pause
        audit_webhook_batch_throttle_burst: u32, "NUMBER", default "15";
        /// Limit the size of events and batches for the audit webhook
        audit_webhook_truncate_enabled: bool;
        /// Size above which an audit event is sent without its objects
        audit_webhook_truncate_max_event_size: usize, "BYTES", default "102400";
        /// Size above which a batch of audit events is split
        audit_webhook_truncate_max_batch_size: usize, "BYTES", default "10485760";
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Audit {
    policy_file: Option<PathBuf>,
    /// The audit policy to use if `--audit-policy-file` is not set.
    built_in_policy: Option<&'static str>,
    log_path: Option<PathBuf>,
    rotation: audit::Rotation,
    /// The webhook's kubeconfig and settings.
    webhook: Option<(PathBuf, webhook::Settings)>,
}

impl Audit {
    pub(super) fn from_settings(
        settings: &AuditSettings,
        built_in_policy: Option<&'static str>,
    ) -> Result<Audit> {
        let rotation = audit::Rotation {
            bytes_max: settings.audit_log_maxsize() << 20,
            backups_max: settings.audit_log_maxbackup(),
            age_max: Duration::from_secs(u64::from(settings.audit_log_maxage()) * 86_400),
        };
        let webhook = settings.webhook()?;
        let has_backend = settings.audit_log_path.is_some() || webhook.is_some();
        ensure!(
            (settings.audit_policy_file.is_some() || built_in_policy.is_some()) == has_backend,
            "--audit-policy-file and --audit-log-path go together; --audit-webhook-config-file \
             can take the place of the latter"
        );
        Ok(Audit {
            policy_file: settings.audit_policy_file.clone(),
            built_in_policy,
            log_path: settings.audit_log_path.clone(),
            rotation,
            webhook,
        })
    }

    fn policy(&self) -> Result<Option<audit::Policy>> {
        let Some(file) = &self.policy_file else {
            return self.built_in_policy.map(audit::Policy::parse).transpose().context("--profile");
        };
        let policy = audit::Policy::parse(&text::read(file)?);
        policy.map(Some).with_context(|| format!("--audit-policy-file {}", file.display()))
    }

    /// Sets the API server's options.
    pub fn apply(&self, options: &mut kontiki_apiserver::Options) -> Result<()> {
        if let Some(policy) = self.policy()? {
            let webhook = self.webhook.as_ref().map(|(file, settings)| settings.load(file));
            let webhook = webhook.transpose().context("--audit-webhook-config-file")?;
            options.audit = Some(audit::Options {
                policy,
                path: self.log_path.clone(),
                rotation: self.rotation,
                webhook,
            });
        }
        Ok(())
    }
}

impl AuditSettings {
    fn webhook(&self) -> Result<Option<(PathBuf, webhook::Settings)>> {
        let Some(file) = self.audit_webhook_config_file.clone() else {
            refuse_given(self, "audit-webhook-", "needs --audit-webhook-config-file")?;
            return Ok(None);
        };
        let version = self.audit_webhook_version();
        ensure!(
            version == "audit.k8s.io/v1",
            "--audit-webhook-version {version}: use audit.k8s.io/v1"
        );
        let mode = match self.audit_webhook_mode().as_str() {
            "batch" => Mode::Batch(self.batching()?),
            "blocking" => Mode::Blocking,
            "blocking-strict" => Mode::BlockingStrict,
            other => bail!("--audit-webhook-mode {other}: use batch, blocking or blocking-strict"),
        };
        if !matches!(mode, Mode::Batch(_)) {
            refuse_given(self, "audit-webhook-batch-", "needs --audit-webhook-mode batch")?;
        }
        let initial_backoff = self.audit_webhook_initial_backoff();
        Ok(Some((
            file,
            webhook::Settings { mode, initial_backoff, truncation: self.truncation()? },
        )))
    }

    fn batching(&self) -> Result<Batching> {
        let positive = |flag: &str, value: u32| {
            ensure!(value > 0, "--audit-webhook-batch-{flag} 0: it has to be at least 1");
            Ok(value)
        };
        let throttle = if self.audit_webhook_batch_throttle_enable() {
            let rate = self.audit_webhook_batch_throttle_qps();
            ensure!(rate >= 0.001, "--audit-webhook-batch-throttle-qps {rate}: use at least 0.001");
            let burst = positive("throttle-burst", self.audit_webhook_batch_throttle_burst())?;
            Some(Throttle { interval: Duration::from_secs_f64(1.0 / rate), burst })
        } else {
            for flag in ["audit-webhook-batch-throttle-qps", "audit-webhook-batch-throttle-burst"] {
                refuse_given(self, flag, "needs --audit-webhook-batch-throttle-enable")?;
            }
            None
        };
        Ok(Batching {
            buffer_size: positive("buffer-size", self.audit_webhook_batch_buffer_size())? as usize,
            events_max: positive("max-size", self.audit_webhook_batch_max_size())? as usize,
            wait_max: self.audit_webhook_batch_max_wait(),
            throttle,
        })
    }

    fn truncation(&self) -> Result<Option<Truncation>> {
        if self.audit_webhook_truncate_enabled != Some(true) {
            refuse_given(
                self,
                "audit-webhook-truncate-max",
                "needs --audit-webhook-truncate-enabled",
            )?;
            return Ok(None);
        }
        let event_bytes_max = self.audit_webhook_truncate_max_event_size();
        let batch_bytes_max = self.audit_webhook_truncate_max_batch_size();
        ensure!(
            (1..=batch_bytes_max).contains(&event_bytes_max),
            "--audit-webhook-truncate-max-event-size {event_bytes_max}: it has to be from 1 to the \
             size of a batch, {batch_bytes_max}"
        );
        Ok(Some(Truncation { event_bytes_max, batch_bytes_max }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(keys: &str) -> Result<webhook::Settings> {
        let yaml: String = keys.split(", ").map(|key| format!("audit-webhook-{key}\n")).collect();
        Ok(serde_saphyr::from_str::<AuditSettings>(&yaml)?.webhook()?.unwrap().1)
    }

    #[test]
    fn old_files_are_limited_as_in_kube_apiserver_unless_a_limit_is_zero() {
        for (yaml, files, days) in
            [("{}", 100, 366), ("audit-log-maxbackup: 0", 0, 366), ("audit-log-maxage: 0", 100, 0)]
        {
            let settings = serde_saphyr::from_str(yaml).unwrap();
            let rotation = Audit::from_settings(&settings, None).unwrap().rotation;
            assert_eq!(rotation.backups_max, files, "{yaml}");
            assert_eq!(rotation.age_max, Duration::from_hours(24 * days), "{yaml}");
        }
    }

    #[test]
    fn every_flag_of_the_webhook_has_its_effect() {
        let keys = "config-file: a, initial-backoff: 1s, batch-buffer-size: 2, batch-max-size: 3, \
                    batch-max-wait: 4s, batch-throttle-qps: 0.5, batch-throttle-burst: 6, \
                    truncate-enabled: true, truncate-max-event-size: 7, truncate-max-batch-size: 8";
        let seconds = Duration::from_secs;
        let throttle = Some(Throttle { interval: seconds(2), burst: 6 });
        let mode =
            Mode::Batch(Batching { buffer_size: 2, events_max: 3, wait_max: seconds(4), throttle });
        let truncation = Some(Truncation { event_bytes_max: 7, batch_bytes_max: 8 });
        assert_eq!(
            parse(keys).unwrap(),
            webhook::Settings { mode, initial_backoff: seconds(1), truncation }
        );
        assert_eq!(
            parse("config-file: a, mode: blocking-strict").unwrap().mode,
            Mode::BlockingStrict
        );
    }

    #[test]
    fn flags_without_effect_are_refused() {
        for (keys, expected) in [
            ("mode: batch", "needs --audit-webhook-config-file"),
            ("config-file: a, mode: async", "use batch"),
            ("config-file: a, version: v1beta1", "use audit.k8s.io/v1"),
            ("config-file: a, mode: blocking, batch-max-size: 1", "max-size needs"),
            ("config-file: a, batch-buffer-size: 0", "at least 1"),
            ("config-file: a, batch-throttle-qps: 0", "at least 0.001"),
            ("config-file: a, truncate-max-event-size: 1", "max-event-size needs"),
            ("config-file: a, truncate-enabled: true, truncate-max-batch-size: 1", "of a batch, 1"),
        ] {
            let error = parse(keys).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
