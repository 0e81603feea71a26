//! Settings of the scheduler.

use std::path::PathBuf;

use anyhow::{Context, Result};
use kontiki_scheduler::Config;

use crate::table::settings;

settings! {
    pub(crate) struct SchedulerSettings {
        /// KubeSchedulerConfiguration with the scheduler's profiles, the same on all servers
        scheduler_config: PathBuf, "FILE";
    }
}

impl SchedulerSettings {
    pub(crate) fn config(&self) -> Result<Config> {
        let Some(path) = &self.scheduler_config else { return Ok(Config::default()) };
        let text = kontiki_files::text::read(path).context("--scheduler-config")?;
        Config::parse(&text).with_context(|| format!("--scheduler-config {}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use crate::Server;

    #[test]
    fn file_is_read_and_named_in_errors() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().display();
        let read = |body: &str| {
            let version = "\u{feff}apiVersion: kubescheduler.config.k8s.io/v1";
            let text = [version, "kind: KubeSchedulerConfiguration", body].join("\r\n");
            std::fs::write(&file, text).unwrap();
            let yaml =
                format!("node-name: a\nprivate-registry: /dev/null\nscheduler-config: {path}");
            Server::from_settings(serde_saphyr::from_str(&yaml).unwrap())
        };
        let profiles = read("profiles: [{schedulerName: packer}]").unwrap().scheduler.profiles;
        assert!(profiles.names().map(|name| &**name).eq(["packer"]));
        let error = format!("{:#}", read("extenders: [{}]").unwrap_err());
        assert!(error.starts_with(&format!("--scheduler-config {path}: remove")), "{error}");
    }
}
