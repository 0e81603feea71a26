//! The Secret with a certificate: whether it is ours, when it is due, and how it is written.

use anyhow::{Result, ensure};
use jiff::Timestamp;
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kontiki_base::{
    digest::sha256_hex,
    tls::{self, Identity},
};
use kontiki_client::{Client, ObjectKey};
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

use crate::requests::{ACME, Request};

/// The annotation with the hash of the certificate that we wrote. A label alone would stay when a
/// user or cert-manager writes another certificate.
const DIGEST: &str = "kontiki.dev/acme-sha256";
/// The annotation with the authority's directory.
const DIRECTORY: &str = "kontiki.dev/acme-directory";

#[derive(Clone, Copy)]
pub(crate) struct Lifetime {
    /// When a third of it is left.
    pub(crate) renewal: Timestamp,
    pub(crate) end: Timestamp,
}

/// `None` unless the chain begins with a certificate for all hosts of the request.
pub(crate) fn lifetime(chain_pem: &str, request: &Request) -> Option<Lifetime> {
    let chain = tls::certificates(chain_pem).ok()?;
    let (_, leaf) = parse_x509_certificate(chain.first()?).ok()?;
    let names = &leaf.subject_alternative_name().ok()??.value.general_names;
    let has_all = request.hosts.keys().all(|host| names.contains(&GeneralName::DNSName(host)));
    let (start, end) = (leaf.validity.not_before.timestamp(), leaf.validity.not_after.timestamp());
    has_all.then_some(Lifetime {
        renewal: Timestamp::from_second(end - (end - start) / 3).ok()?,
        end: Timestamp::from_second(end).ok()?,
    })
}

/// `None` unless we wrote the certificate, and it has all hosts and comes from this directory.
pub(crate) fn current(secret: &Secret, request: &Request, directory: &str) -> Option<Lifetime> {
    let chain = our_chain(secret).filter(|_| annotation(secret, DIRECTORY) == Some(directory))?;
    lifetime(chain, request)
}

fn annotation<'a>(secret: &'a Secret, name: &str) -> Option<&'a str> {
    secret.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

fn our_chain(secret: &Secret) -> Option<&str> {
    let chain = str::from_utf8(&secret.data.as_ref()?.get("tls.crt")?.0).ok()?;
    (annotation(secret, DIGEST)? == sha256_hex(chain)).then_some(chain)
}

/// Fails if an existing Secret must not be replaced.
pub(crate) fn check_writable(secret: &Secret) -> Result<()> {
    ensure!(
        our_chain(secret).is_some(),
        "Kontiki did not write its content; delete it, or name another Secret"
    );
    ensure!(secret.immutable != Some(true), "it is immutable; delete it, or name another Secret");
    Ok(())
}

/// Keeps other keys, labels and annotations.
pub(crate) async fn store(
    client: &Client,
    key: &ObjectKey,
    identity: &Identity,
    directory: &str,
) -> Result<()> {
    let old = client.find::<Secret>(&key.namespace, &key.name).await?;
    old.iter().try_for_each(check_writable)?;
    let exists = old.is_some();
    let mut secret = old.unwrap_or_default();
    secret.type_.get_or_insert_with(|| "kubernetes.io/tls".to_owned());
    let metadata = &mut secret.metadata;
    (metadata.namespace, metadata.name) = (Some(key.namespace.clone()), Some(key.name.clone()));
    metadata.labels.get_or_insert_default().insert(ACME.to_owned(), "true".to_owned());
    metadata.annotations.get_or_insert_default().extend([
        (DIGEST.to_owned(), sha256_hex(&identity.chain_pem)),
        (DIRECTORY.to_owned(), directory.to_owned()),
    ]);
    let data = [("tls.crt", &identity.chain_pem), ("tls.key", &identity.key_pem)];
    let data = data.map(|(name, pem)| (name.to_owned(), ByteString(pem.clone().into_bytes())));
    secret.data.get_or_insert_default().extend(data);
    // Both fail if another client has written since the check.
    let written = if exists { client.update(&secret).await } else { client.create(&secret).await };
    Ok(written.map(drop)?)
}
