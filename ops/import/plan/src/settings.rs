//! Translates the flags of the old cluster into Kontiki's settings.
//!
//! Each flag is carried over, is known to be harmless to lose, or has to be accepted. What is carried
//! over passes through the parser of Kontiki's own settings, so that no server fails at its start,
//! when the old cluster has already stopped.

mod encryption;
mod gates;
mod k3s;
mod kubelet_config;
mod node;
mod server;
mod tables;

use std::collections::BTreeMap;

use anyhow::{Result, anyhow};
use kontiki_config::{AgentSettings, Server, ServerSettings};
use serde_json::{Value, json};

pub(crate) use self::{encryption::encrypts_secrets, node::node_settings_below};
pub use self::{node::node_settings, server::server_settings};
use crate::{
    findings::{Finding, listed},
    flags::Flags,
};

/// Keys and values of `/etc/kontiki/config.yaml`.
pub type Settings = BTreeMap<String, Value>;

/// Whether a table of names, which are separated by spaces, has this one. A name in the table that
/// ends with `*` stands for all that begin so.
pub(crate) fn is_among(table: &str, name: &str) -> bool {
    table.split_whitespace().any(|entry| match entry.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => entry == name,
    })
}

/// Validates the settings of a server as the server will.
pub(crate) fn validate_server(settings: &Settings) -> Result<Server> {
    Server::from_settings(serde_json::from_value(with_node_name(settings))?)
}

fn validate_node(settings: &Settings) -> Result<()> {
    let settings: AgentSettings = serde_json::from_value(with_node_name(settings))?;
    kontiki_config::agent(settings).map(drop)
}

/// The name of this host must not decide whether settings are valid.
fn with_node_name(settings: &Settings) -> Value {
    let mut settings = json!(settings);
    settings["node-name"] = json!("node");
    settings
}

pub(crate) fn refused(error: &anyhow::Error) -> Finding {
    Finding::blocker(
        format!("Kontiki cannot take a setting of this cluster: {error:#}."),
        "Change that setting in the old cluster first.",
    )
}

/// Settings and findings, as they are gathered.
#[derive(Default)]
struct Translation {
    settings: Settings,
    findings: Vec<Finding>,
}

impl Translation {
    fn set(&mut self, key: &str, value: impl Into<Value>) {
        self.settings.insert(key.to_owned(), value.into());
    }

    /// Carries a flag over as the setting `key`, in the type that the setting has.
    fn carry(&mut self, flags: &Flags, name: &str, key: &str) {
        let Some(last) = flags.given(name) else { return };
        let list = if is_among(tables::NOT_SPLIT, key) {
            json!(flags.all(name))
        } else {
            json!(flags.items(name))
        };
        let number = last.parse().ok().map(Value::Number);
        let forms = [Some(list), number, flags.switch(name).map(Value::Bool), Some(json!(last))];
        let fits =
            |form: &Value| serde_json::from_value::<ServerSettings>(json!({ key: form })).is_ok();
        match forms.into_iter().flatten().find(fits) {
            Some(value) => self.set(key, value),
            None => self.findings.push(refused(&anyhow!("--{name} {last} is not valid here"))),
        }
    }

    /// Carries over the flags of a table, which Kontiki has under the same names.
    fn carry_all(&mut self, flags: &Flags, table: &str) {
        for name in table.split_whitespace() {
            self.carry(flags, name, name);
        }
    }

    fn remove_all(&mut self, table: &str) {
        self.settings.retain(|key, _| !is_among(table, key));
    }

    /// The paths in the settings that name files or folders.
    fn paths(&self) -> Vec<&str> {
        let named = self.settings.iter().filter(|(key, _)| is_among(tables::FILES, key));
        let values = named.flat_map(|(_, value)| match value {
            Value::Array(values) => values.as_slice(),
            value => std::slice::from_ref(value),
        });
        values.filter_map(Value::as_str).collect()
    }

    /// Tells the user which files the new settings still need.
    fn note_files(&mut self) {
        if let Some(paths) = listed(self.paths()) {
            self.findings.push(Finding::note(
                format!("Kontiki goes on reading these files: {paths}."),
                "Keep them when you remove the old distribution.",
            ));
        }
    }
}

/// Lists the flags that are in none of the tables. Their values may be secret, and are not shown.
fn unknown(flags: &Flags, tables: &[&str]) -> Option<String> {
    let names = flags.iter().map(|(name, _)| name);
    let unknown = names.filter(|name| !tables.iter().any(|table| is_among(table, name)));
    // All are named, because the user accepts all of them at once.
    let names: Vec<String> = unknown.map(|name| format!("--{name}")).collect();
    (!names.is_empty()).then(|| names.join(", "))
}
