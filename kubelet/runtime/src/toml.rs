//! Values for containerd's configuration files.

use std::fmt::Display;

use kontiki_json::json;

/// A string of TOML, whose escapes include those of JSON.
pub(crate) fn quoted(text: impl Display) -> String {
    json!(text.to_string()).to_string()
}
