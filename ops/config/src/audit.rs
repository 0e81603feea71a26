//! Flags for audit, with kube-apiserver's names.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, ensure};
use kontiki_access::audit;
use kontiki_files::text;

use crate::table::settings;

settings! {
    pub(crate) struct AuditSettings {
        /// File with the audit policy
        audit_policy_file: PathBuf, "FILE";
        /// File of the audit log; - is standard output
        audit_log_path: PathBuf, "FILE";
        /// Megabytes after which the audit log begins a new file
        audit_log_maxsize: u64, "MB", default "100";
        /// Old files of the audit log to keep
        audit_log_maxbackup: usize, "NUMBER", prose "all";
        /// Days to keep old files of the audit log
        audit_log_maxage: u32, "DAYS", prose "no limit";
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Audit {
    policy_file: Option<PathBuf>,
    log_path: Option<PathBuf>,
    rotation: audit::Rotation,
}

impl Audit {
    pub(super) fn from_settings(settings: &AuditSettings) -> Result<Audit> {
        let rotation = audit::Rotation {
            bytes_max: settings.audit_log_maxsize() << 20,
            backups_max: settings.audit_log_maxbackup.unwrap_or(0),
            age_max: Duration::from_secs(
                u64::from(settings.audit_log_maxage.unwrap_or(0)) * 86_400,
            ),
        };
        ensure!(
            settings.audit_policy_file.is_some() == settings.audit_log_path.is_some(),
            "--audit-policy-file and --audit-log-path go together"
        );
        Ok(Audit {
            policy_file: settings.audit_policy_file.clone(),
            log_path: settings.audit_log_path.clone(),
            rotation,
        })
    }

    /// Sets the API server's options.
    pub fn apply(&self, options: &mut kontiki_apiserver::Options) -> Result<()> {
        if let (Some(file), Some(path)) = (&self.policy_file, self.log_path.clone()) {
            let policy = audit::Policy::parse(&text::read(file)?)
                .with_context(|| format!("--audit-policy-file {}", file.display()))?;
            options.audit = Some(audit::Options { policy, path, rotation: self.rotation });
        }
        Ok(())
    }
}
