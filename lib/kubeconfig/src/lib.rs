//! Kubeconfig files: read by client commands, written for the administrator.
//!
//! Those that we write list all servers of the cluster in an extension, for fail-over; kubectl ignores
//! it. Fields that are not supported here are reported with the advice to use kubectl.

mod address;
mod exec;
mod file;
mod validity;
mod webhook;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use kontiki_base::tls::{Identity, Roots, system_roots};
use kontiki_client::{Proxy, Route};
use kontiki_files::text;
use kontiki_json::{Value, json};
use serde::Serialize;

use self::file::{Cluster, Kubeconfig, User};
pub use self::{
    address::{API_PORT, with_port},
    validity::check_validity,
    webhook::{load_webhook, load_webhook_users},
};

/// Name of the cluster extension that lists all servers.
const SERVERS_EXTENSION: &str = "kontiki.dev/servers";

/// Servers and credentials of a context.
#[derive(Debug)]
pub struct Access {
    /// `host:port` of every known server.
    pub servers: Vec<String>,
    /// The cluster's authorities; `None` for those of the system.
    pub roots: Option<Roots>,
    /// The client certificate.
    pub identity: Option<Identity>,
    /// Proxy, path and headers of requests; a bearer token is one of the headers.
    pub route: Route,
    pub namespace: Option<String>,
}

/// Reads a context from one or several kubeconfigs.
pub fn load(paths: &[PathBuf], context: Option<&str>) -> Result<Access> {
    let names: Vec<String> = paths.iter().map(|path| path.display().to_string()).collect();
    access(&Kubeconfig::read(paths)?, context)
        .with_context(|| format!("kubeconfig {}", names.join(" with ")))
}

fn access(config: &Kubeconfig, context: Option<&str>) -> Result<Access> {
    let context = config.context(context.unwrap_or(&config.current_context))?;
    let cluster = config.cluster(&context.cluster)?;
    let anonymous = User::default();
    let user = match context.user.as_str() {
        "" => &anonymous,
        name => config.user(name)?,
    };
    let (path, servers) = servers(cluster)?;
    let access = access_to(cluster, user)?;
    let namespace = context.namespace.clone().filter(|namespace| !namespace.is_empty());
    Ok(Access { servers, route: Route { path, ..access.route }, namespace, ..access })
}

/// Builds an [`Access`] without its servers, path and namespace.
fn access_to(cluster: &Cluster, user: &User) -> Result<Access> {
    let roots = pem(
        "certificate-authority",
        cluster.certificate_authority_data.as_deref(),
        cluster.certificate_authority.as_deref(),
    )?;
    let proxy = cluster.proxy_url.as_deref().filter(|url| !url.is_empty()).map(|url| {
        let proxy = Proxy::parse(url);
        proxy.with_context(|| {
            format!("proxy-url {url}: only http and socks5 are supported; use kubectl")
        })
    });
    let mut route = Route {
        path: String::new(),
        server_name: cluster.tls_server_name.clone().filter(|name| !name.is_empty()),
        unverified: cluster.insecure_skip_tls_verify,
        proxy: proxy.transpose()?,
        headers: HeaderMap::new(),
    };
    let identity = authenticate(user, cluster, roots.as_deref(), &mut route.headers)?;
    impersonate(user, &mut route.headers)?;
    Ok(Access {
        servers: Vec::new(),
        roots: roots.map(|pem| Roots { pem }),
        identity,
        route,
        namespace: None,
    })
}

/// Returns the user's certificate, and adds the user's token to the headers.
fn authenticate(
    user: &User,
    cluster: &Cluster,
    ca: Option<&str>,
    headers: &mut HeaderMap,
) -> Result<Option<Identity>> {
    ensure!(
        user.auth_provider.is_none() && user.username.is_none(),
        "its user logs in by {}, which is not supported; use kubectl",
        if user.username.is_none() { "an auth-provider" } else { "username and password" }
    );
    let chain = pem(
        "client-certificate",
        user.client_certificate_data.as_deref(),
        user.client_certificate.as_deref(),
    )?;
    let key = pem("client-key", user.client_key_data.as_deref(), user.client_key.as_deref())?;
    let mut identity = match (chain, key) {
        (Some(chain_pem), Some(key_pem)) => Some(Identity { chain_pem, key_pem }),
        (None, None) => None,
        (Some(_), None) => bail!("it has a client-certificate and no client-key"),
        (None, Some(_)) => bail!("it has a client-key and no client-certificate"),
    };
    let mut token = match &user.token_file {
        Some(path) => Some(text::read(path)?),
        None => user.token.clone(),
    };
    if let Some(program) = &user.exec {
        let info = json!({
            "server": cluster.server,
            "tls-server-name": cluster.tls_server_name,
            "insecure-skip-tls-verify": cluster.insecure_skip_tls_verify,
            "certificate-authority-data": ca.map(|ca| STANDARD.encode(ca)),
            "proxy-url": cluster.proxy_url,
        });
        let credentials = exec::run(program, info)?;
        (identity, token) = (credentials.identity.or(identity), credentials.token.or(token));
    }
    if let Some(token) = token.as_deref().map(str::trim).filter(|token| !token.is_empty()) {
        headers.insert(header::AUTHORIZATION, value("token", &format!("Bearer {token}"))?);
    }
    Ok(identity)
}

fn impersonate(user: &User, headers: &mut HeaderMap) -> Result<()> {
    if let Some(name) = user.impersonate.as_deref().filter(|name| !name.is_empty()) {
        headers.insert("impersonate-user", value("as", name)?);
    }
    if let Some(uid) = user.impersonate_uid.as_deref().filter(|uid| !uid.is_empty()) {
        headers.insert("impersonate-uid", value("as-uid", uid)?);
    }
    for group in &user.impersonate_groups {
        headers.append("impersonate-group", value("as-groups", group)?);
    }
    for (key, values) in &user.impersonate_extra {
        let name = format!("impersonate-extra-{}", kontiki_client::client::escape(key));
        let name = HeaderName::try_from(name).with_context(|| format!("as-user-extra {key:?}"))?;
        for one in values {
            headers.append(name.clone(), value("as-user-extra", one)?);
        }
    }
    Ok(())
}

/// A header value, marked as sensitive.
fn value(what: &str, text: &str) -> Result<HeaderValue> {
    let mut value = HeaderValue::from_bytes(text.as_bytes())
        .with_context(|| format!("its {what} has characters that no header may have"))?;
    value.set_sensitive(true);
    Ok(value)
}

/// A PEM text: from within the kubeconfig, or from a file.
fn pem(what: &str, data: Option<&str>, file: Option<&Path>) -> Result<Option<String>> {
    match (data.filter(|data| !data.is_empty()), file) {
        (Some(data), _) => {
            let bytes = STANDARD.decode(data.trim()).with_context(|| format!("{what}-data"))?;
            String::from_utf8(bytes).map(Some).with_context(|| format!("{what}-data"))
        }
        (None, Some(file)) => text::read(file).map(Some).with_context(|| what.to_owned()),
        (None, None) => Ok(None),
    }
}

/// The path prefix and the servers: `server` first, then those of the extension.
fn servers(cluster: &Cluster) -> Result<(String, Vec<String>)> {
    let url = cluster.server.trim();
    ensure!(!url.is_empty(), "its cluster has no server");
    ensure!(
        !url.starts_with("http://"),
        "server {url}: only https is supported; use kubectl for this one"
    );
    let address = url.strip_prefix("https://").unwrap_or(url);
    let (host, path) = address.split_once('/').unwrap_or((address, ""));
    let path = path.trim_end_matches('/');
    let path = if path.is_empty() { String::new() } else { format!("/{path}") };
    let main = with_port(host, 443);
    let valid = main.parse::<http::uri::Authority>().is_ok() && path.parse::<Uri>().is_ok();
    ensure!(valid || path.is_empty() && !main.starts_with(':'), "server {url:?} is no URL");
    let mut servers = vec![main];
    let listed = cluster.extensions.iter().filter(|e| e.name == SERVERS_EXTENSION);
    for server in listed.filter_map(|e| e.extension["servers"].as_array()).flatten() {
        if let Some(server) = server.as_str().map(|server| with_port(server, 443))
            && !servers.contains(&server)
        {
            servers.push(server);
        }
    }
    Ok((path, servers))
}

/// Returns the system's CA bundle, for kubeconfigs that have no `certificate-authority`.
pub fn public_roots() -> Result<Roots> {
    let file = system_roots().context(
        "the kubeconfig names no certificate-authority, and this system has no CA bundle",
    )?;
    Ok(Roots { pem: text::read(&file)? })
}

#[derive(Serialize)]
struct File {
    #[serde(rename = "apiVersion")]
    api_version: &'static str,
    kind: &'static str,
    #[serde(flatten)]
    rest: Value,
}

/// The text of a kubeconfig for one identity; `servers` are `host:port`, the first is the main one.
pub fn render(servers: &[String], roots: &Roots, identity: &Identity) -> Result<String> {
    let main = servers.first().context("a kubeconfig needs a server")?;
    let rest = json!({
        "clusters": [{ "name": "kontiki", "cluster": {
            "certificate-authority-data": STANDARD.encode(&roots.pem),
            "server": format!("https://{main}"),
            "extensions": [{ "name": SERVERS_EXTENSION, "extension": { "servers": servers } }],
        }}],
        "users": [{ "name": "admin", "user": {
            "client-certificate-data": STANDARD.encode(&identity.chain_pem),
            "client-key-data": STANDARD.encode(&identity.key_pem),
        }}],
        "contexts": [{ "name": "kontiki", "context": { "cluster": "kontiki", "user": "admin" } }],
        "current-context": "kontiki",
    });
    let file = File { api_version: "v1", kind: "Config", rest };
    serde_saphyr::to_string(&file).context("cannot write a kubeconfig")
}

#[cfg(test)]
mod tests;
