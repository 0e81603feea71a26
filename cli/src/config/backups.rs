//! Scheduled backups.

use anyhow::Result;
use clap::Args;
use serde::{Deserialize, Serialize};

/// Flags, variables and file keys.
#[derive(Args, Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub(crate) struct BackupSettings {}

/// Validated settings.
#[derive(Clone, Debug)]
pub(crate) struct Backups {}

impl Backups {
    pub(super) fn from_settings(_settings: &BackupSettings) -> Result<Backups> {
        Ok(Backups {})
    }
}
