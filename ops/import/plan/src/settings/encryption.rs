//! What the old API server encrypts in its store. Kontiki encrypts only Secrets, with its own keys.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use kontiki_command::object::{items, text};

use crate::{
    findings::{Finding, accept, listed},
    source::ControlPlane,
};

const FLAG: &str = "encryption-provider-config";

/// What an EncryptionConfiguration asks for.
#[derive(Default)]
struct Encryption {
    resources: Vec<String>,
    uses_key_service: bool,
}

/// Whether the new cluster has to encrypt its Secrets. In doubt it does.
pub(crate) fn encrypts_secrets(control_plane: &ControlPlane) -> bool {
    let Some(path) = control_plane.api_server.given(FLAG) else {
        return control_plane.k3s.is_true("secrets-encryption");
    };
    let encryption = control_plane.file(path).and_then(|file| read(&file).ok());
    encryption.is_none_or(|encryption| !encryption.resources.is_empty())
}

pub(super) fn findings(control_plane: &ControlPlane) -> Vec<Finding> {
    let Some(path) = control_plane.api_server.given(FLAG) else { return Vec::new() };
    let Some(file) = control_plane.file(path) else {
        return vec![Finding::note(
            format!("Secrets stay encrypted, but {path} cannot be seen from here."),
            "If it names a key service or other resources, the import needs --accept encryption.",
        )];
    };
    let encryption = match read(&file) {
        Ok(encryption) => encryption,
        Err(error) => {
            let text = format!("The file of --{FLAG} cannot be read: {error:#}.");
            return vec![Finding::blocker(text, "Correct it.")];
        }
    };
    let mut findings = Vec::new();
    if encryption.uses_key_service {
        findings.push(Finding::opens(
            accept::ENCRYPTION,
            format!("{path} encrypts with a key service. Kontiki keeps its key on the servers."),
            "Encrypt the servers' disks.",
        ));
    }
    if let Some(others) = listed(encryption.resources.iter().filter(|name| *name != "secrets")) {
        findings.push(Finding::opens(
            accept::ENCRYPTION,
            format!("Kontiki encrypts only Secrets, and {path} also names {others}."),
            "Encrypt the servers' disks.",
        ));
    }
    findings
}

fn read(file: &Path) -> Result<Encryption> {
    let contents = kontiki_files::text::read(file)?;
    // The parser's message could quote a key.
    let document = kontiki_api::yaml::first(&contents).ok();
    let document = document.with_context(|| format!("{} is not YAML", file.display()))?.value;
    let rules = items(&document["resources"]);
    ensure!(!rules.is_empty(), "{} has no list `resources`", file.display());
    let mut encryption = Encryption::default();
    for rule in rules {
        // The first provider writes. The others only read.
        let writer = &rule["providers"][0];
        if writer["identity"].is_null() {
            encryption.uses_key_service |= !writer["kms"].is_null();
            let names = items(&rule["resources"]).iter();
            encryption.resources.extend(names.map(|name| text(name).to_owned()));
        }
    }
    Ok(encryption)
}
