//! Reads YAML files that contain passwords.

use serde::de::DeserializeOwned;

/// Parses a text. An error has its position, and not the lines around it.
pub fn parse_secret<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    serde_saphyr::from_str(text).map_err(|error| error.without_snippet().to_string())
}
