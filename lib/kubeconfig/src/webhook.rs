//! Kubeconfig files that tell a server how to call a webhook.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use http::{Uri, header};

use crate::{
    Access, access_to,
    file::{Kubeconfig, User},
    value,
};

/// Reads the URL of a webhook, and what is needed to call it.
pub fn load_webhook(path: &Path) -> Result<(Uri, Access)> {
    webhook(&Kubeconfig::read(&[path.to_owned()])?)
        .with_context(|| format!("kubeconfig {}", path.display()))
}

fn webhook(config: &Kubeconfig) -> Result<(Uri, Access)> {
    let (cluster, user) = config.current()?;
    let mut user: User = user.cloned().unwrap_or_default();
    // The URL is not quoted, because collectors of logs have their keys in it.
    let url = cluster.server.trim().parse::<Uri>().ok();
    let url = url.filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
    let url = url.context("its server has to be a URL that begins with https:// or http://")?;
    ensure!(
        url.authority().is_some_and(|authority| !authority.as_str().contains('@')),
        "its server has a user in the URL; give username and password to its user instead"
    );
    ensure!(
        user.exec.is_none() && user.auth_provider.is_none(),
        "exec and auth-provider are not supported for webhooks; use tokenFile or a certificate"
    );
    let name = user.username.take().filter(|name| !name.is_empty());
    let mut access = access_to(cluster, &user)?;
    if let Some(name) = name {
        let pair = STANDARD.encode(format!("{name}:{}", user.password.unwrap_or_default()));
        let basic = value("username", &format!("Basic {pair}"))?;
        let token = access.route.headers.insert(header::AUTHORIZATION, basic);
        ensure!(token.is_none(), "its user has a token and a username; remove one");
    }
    ensure!(
        !access.route.unverified || access.roots.is_none(),
        "it has certificate-authority and insecure-skip-tls-verify; remove one"
    );
    ensure!(
        url.scheme_str() == Some("https")
            || access.identity.is_none() && access.route.headers.is_empty(),
        "credentials are not sent over http; use https, or remove them"
    );
    Ok((url, access))
}
