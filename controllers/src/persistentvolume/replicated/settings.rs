//! The parameters of a class of replicated volumes.

use kontiki_api::duration;
use kontiki_replication::Settings;

use crate::cluster_cache::StorageClass;

/// With less, each reboot of a node would copy its volumes.
const SECONDS_MIN: u32 = 60;

/// Returns the settings, or why the class can have no volume.
pub(super) fn read(class: &StorageClass) -> Result<Settings, String> {
    let mut settings = Settings::default();
    for (name, value) in class.field("parameters").as_object().into_iter().flatten() {
        let seconds = match name.as_str() {
            "compareEvery" => &mut settings.compare_every_seconds,
            "replaceAfter" => &mut settings.replace_after_seconds,
            _ => {
                return Err(format!(
                    "the parameter {name} is unknown; use compareEvery or replaceAfter"
                ));
            }
        };
        let text = value.as_str().unwrap_or_default();
        let parsed = duration::parse(text).ok().and_then(|time| time.as_secs().try_into().ok());
        *seconds = parsed.filter(|seconds| *seconds >= SECONDS_MIN).ok_or_else(|| {
            format!("{name} is {text:?}; use a duration of at least a minute, such as 30m or 24h")
        })?;
    }
    Ok(settings)
}
