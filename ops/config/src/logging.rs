//! Starts the log of a server or agent.

use crate::CommonSettings;
use anyhow::{Result, anyhow, bail};
use kontiki_base::telemetry::{self, LogFormat};

/// Openraft warns about every missed heartbeat of a member; our store logs once that the member is
/// lost.
const OPENRAFT_LOG: &str = "openraft=error,openraft::core::heartbeat=off";

const DEFAULT_LOG: &str = "info";

/// The given filter, with openraft's warnings off unless it names openraft.
fn log_filter(given: Option<&str>) -> String {
    let filter = given.unwrap_or(DEFAULT_LOG);
    if filter.contains("openraft") {
        return filter.to_owned();
    }
    format!("{filter},{OPENRAFT_LOG}")
}

pub fn start_logging(settings: &CommonSettings) -> Result<()> {
    let format = match settings.log_format.as_deref() {
        None | Some("text") => LogFormat::Text,
        Some("json") => LogFormat::Json,
        Some(other) => bail!("--log-format {other:?} is unknown; it is text or json"),
    };
    let filter = log_filter(settings.log.as_deref());
    telemetry::init(&filter, format).map_err(|error| anyhow!("--log: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn openraft_warnings_are_off_by_default() {
        assert_eq!(log_filter(None), format!("info,{OPENRAFT_LOG}"));
        assert_eq!(log_filter(Some("debug")), format!("debug,{OPENRAFT_LOG}"));
        assert_eq!(log_filter(Some("warn,openraft=debug")), "warn,openraft=debug");
    }
}
