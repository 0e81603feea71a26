//! The settings that `/flagz` shows: those that the operator gave, without secrets.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::{Args as _, Command};
use kontiki_config::ServerSettings;
use kontiki_json::Value;

/// The text that Kubernetes shows in place of a secret.
const HIDDEN: &str = "CLASSIFIED";

/// Values by the names of their flags.
pub(crate) type ShownFlags = BTreeMap<String, String>;

pub(crate) fn from_settings(settings: &ServerSettings) -> Result<ShownFlags> {
    let given = kontiki_json::to_value(settings)?;
    let command = ServerSettings::augment_args(Command::new("server"));
    let shown = command.get_arguments().filter_map(|flag| {
        let name = flag.get_long()?;
        let value = flag_text(given.get(name)?);
        // A flag for a secret is marked already, so that `--help` does not print its variable. A URL
        // can have credentials in its authority, path or query.
        let may_be_secret =
            flag.is_hide_env_values_set() || value.contains("://") || value.contains('@');
        Some((name.to_owned(), if may_be_secret { HIDDEN.to_owned() } else { value }))
    });
    Ok(shown.collect())
}

fn flag_text(value: &Value) -> String {
    if let Some(items) = value.as_array() {
        return items.iter().map(flag_text).collect::<Vec<_>>().join(",");
    }
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn tokens_and_urls_are_hidden() {
        let given = json!({
            "acme": "https://ca.example.com/secret/directory",
            "api-port": 443,
            "backup-s3-endpoint": "user:secret@s3.example.com",
            "tls-san": ["a", "b"],
            "token": "secret",
        });
        let shown = from_settings(&kontiki_json::from_value(given).unwrap()).unwrap();
        let values: Vec<String> = shown.into_values().collect();
        assert_eq!(values, [HIDDEN, "443", HIDDEN, "a,b", HIDDEN]);
    }
}
