//! The file of settings that an import writes beside the user's own.

use std::{net::IpAddr, path::Path};

use anyhow::{Context, Result};
use kontiki_apiserver::{FrontProxy, Options, Secrets};
use kontiki_base::{
    pki::{Authority, CertificateRequest},
    tls::Roots,
};
use kontiki_config::{AgentSettings, Common, Server, ServerSettings};
use kontiki_import_plan::{Finding, Settings};
use kontiki_pki::API_SERVER_NAME;
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    host,
    old::Control,
    systemd::{remove_file, write_file},
};

pub(crate) const FILE: &str = "/etc/kontiki/config.yaml.d/import.yaml";
/// The setting that keeps the first server from running pods until its node is taken over.
const WITHOUT_AGENT: &str = "/etc/kontiki/config.yaml.d/import-without-agent.yaml";
const CLIENT_CAS: &str = "/etc/kontiki/imported-client-ca.crt";

/// Returns what a server carries over from the flags and the certificate of the old API server.
pub(crate) fn of_server(control: &Control) -> Result<(Settings, Vec<Finding>)> {
    let (mut settings, findings) = kontiki_import_plan::server_settings(&control.plane);
    settings.extend(control.settings.clone());
    // A server of Kontiki has these names anyway.
    let is_standard = |name: &String| {
        matches!(name.as_str(), "localhost" | "kubernetes" | "kubernetes.default")
            || name.starts_with(API_SERVER_NAME)
    };
    let mut names = names_of_api(control)?;
    names.retain(|name| !is_standard(name));
    settings.insert("tls-san".to_owned(), names.into());
    Ok((settings, findings))
}

/// Returns the names and addresses by which clients know the old API server.
pub(crate) fn names_of_api(control: &Control) -> Result<Vec<String>> {
    let given = control.settings.get("tls-san").cloned().map(serde_json::from_value).transpose()?;
    let mut names: Vec<String> = given.unwrap_or_default();
    names.extend(control.key_files.serving_names()?);
    names.sort();
    names.dedup();
    Ok(names)
}

/// Lets the addresses in the user's files win over those of the old cluster.
pub(crate) fn choose_addresses(settings: &mut Settings) -> Result<()> {
    let own: serde_json::Value = kontiki_config::read_layers(None, &serde_json::Value::Null)?;
    for key in ["advertise-address", "node-ip"] {
        settings.extend(own.get(key).map(|value| (key.to_owned(), value.clone())));
    }
    keep_node_address(settings)
}

/// Gives the node its own address if the API is advertised at another one, as behind NAT. A server's
/// node would otherwise get the advertised address.
fn keep_node_address(settings: &mut Settings) -> Result<()> {
    let advertised = settings.get("advertise-address").and_then(|text| text.as_str()?.parse().ok());
    let Some(advertised): Option<IpAddr> = advertised else { return Ok(()) };
    if settings.contains_key("node-ip") || host::addresses()?.contains(&advertised) {
        return Ok(());
    }
    let mut present = kontiki_config::present_addresses(None)?.into_iter();
    let own = present.find(|address| address.is_ipv4() == advertised.is_ipv4());
    settings.extend(own.map(|address| ("node-ip".to_owned(), address.to_string().into())));
    Ok(())
}

/// Adds the further CAs of clients, in a file at `path`.
pub(crate) fn add_client_cas(
    settings: &mut Settings,
    control: &Control,
    path: &Path,
) -> Result<()> {
    let further = control.key_files.further_client_cas()?;
    if !further.is_empty() {
        write_file(path, &further, 0o644)?;
        settings.insert("client-ca-file".to_owned(), path.to_string_lossy().into());
    }
    Ok(())
}

pub(crate) fn client_cas_path() -> &'static Path {
    Path::new(CLIENT_CAS)
}

/// Renders settings as YAML, of which JSON's values are a part.
pub(crate) fn render(settings: &Settings) -> String {
    let lines: String = settings.iter().map(|(key, value)| format!("{key}: {value}\n")).collect();
    format!("# `kontiki import` has taken these from the old cluster. You may edit them.\n{lines}")
}

pub(crate) fn install(settings: &Settings) -> Result<()> {
    write_file(Path::new(FILE), &render(settings), 0o600)
}

pub(crate) fn switch_agent(is_on: bool) -> Result<()> {
    let path = Path::new(WITHOUT_AGENT);
    if is_on { remove_file(path) } else { write_file(path, "no-agent: true\n", 0o600) }
}

pub(crate) fn uninstall() -> Result<()> {
    [FILE, WITHOUT_AGENT, CLIENT_CAS].into_iter().try_for_each(|path| remove_file(Path::new(path)))
}

/// Reads settings as a service would. With `over_own`, they lie over the user's files.
fn parse<T: Default + Serialize + DeserializeOwned>(
    settings: &Settings,
    over_own: bool,
) -> Result<T> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("import.yaml");
    kontiki_files::write_private(&path, &render(settings))?;
    let imported = kontiki_config::read_layers(Some(&path), &T::default())?;
    if over_own { kontiki_config::read_layers(None, &imported) } else { Ok(imported) }
}

pub(crate) fn check_agent(settings: &Settings) -> Result<Common> {
    let config = parse::<AgentSettings>(settings, true).and_then(kontiki_config::agent);
    config.context("an agent would not start with the settings of the old kubelet")
}

/// Fails if a server would refuse the settings or the files that they name. That has to be known
/// while the old cluster still runs.
pub(crate) fn check_server(settings: &Settings, over_own: bool) -> Result<(Server, Options)> {
    let check = || {
        let server = Server::from_settings(parse::<ServerSettings>(settings, over_own)?)?;
        server.advertised(&server.cluster)?;
        server.fixed.for_new_cluster(&server.cluster.cluster_cidr)?;
        server.service_accounts.load()?;
        server.tls.load()?;
        let mut options = placeholder_options()?;
        server.timeouts.apply(&mut options);
        server.access.apply(&mut options)?;
        server.authorization.apply(&mut options)?;
        server.admission.apply(&mut options)?;
        server.audit.apply(&mut options)?;
        anyhow::Ok((server, options))
    };
    check().context("a server would not start with the settings of the old cluster")
}

fn placeholder_options() -> Result<Options> {
    let authority = Authority::generate("placeholder")?;
    let identity = authority.issue(&CertificateRequest::client("placeholder", None))?;
    let roots = Roots { pem: authority.certificate_pem };
    let secrets = Secrets {
        service_account_key: authority.key_pem,
        cluster_roots: roots.clone(),
        kubelet_client: identity.clone().into(),
        front_proxy: FrontProxy { client: identity.into(), roots },
    };
    Ok(Options::new("placeholder", [127, 0, 0, 1].into(), secrets))
}
