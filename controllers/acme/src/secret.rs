//! The Secret with a certificate: whether it is ours, when it is due, and how it is written.

use anyhow::{Context, Result, bail, ensure};
use http::Method;
use instant_acme::CertificateIdentifier;
use jiff::Timestamp;
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kontiki_base::{
    digest::sha256_hex,
    tls::{self, Identity},
};
use kontiki_client::{Client, client::segment};
use rustls::pki_types::{PrivateKeyDer, pem::PemObject};
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

use crate::{
    renewal,
    requests::{ACME, Request},
};

/// The annotation with the hash of the certificate that we wrote. A label cannot prove ownership,
/// because it remains when a user or cert-manager replaces the certificate.
const DIGEST: &str = "kontiki.dev/acme-sha256";
/// The annotation with the ACME directory URL of the issuing authority.
const DIRECTORY: &str = "kontiki.dev/acme-directory";
/// The annotation by which cert-manager names the Certificate of a Secret.
const CERT_MANAGER: &str = "cert-manager.io/certificate-name";
const TYPE: &str = "kubernetes.io/tls";
const CHAIN: &str = "tls.crt";
const KEY: &str = "tls.key";
/// cert-manager's optional copy of the private key followed by the chain.
const COMBINED: &str = "tls-combined.pem";
/// cert-manager's optional copy of the private key in DER.
const KEY_DER: &str = "key.der";
/// cert-manager's optional copies that we cannot write, because we do not know their password.
const KEYSTORES: [&str; 2] = ["keystore.jks", "keystore.p12"];

pub(crate) struct Lifetime {
    /// The authority's identifier for the certificate.
    pub(crate) id: Option<CertificateIdentifier<'static>>,
    /// The renewal time, when a third of the lifetime is left.
    pub(crate) renewal: Timestamp,
    pub(crate) end: Timestamp,
}

/// Returns the lifetime of a chain, or `None` unless the chain begins with a certificate for all
/// hosts of the request.
pub(crate) fn lifetime(chain_pem: &str, request: &Request) -> Option<Lifetime> {
    let chain = tls::certificates(chain_pem).ok()?;
    let (_, leaf) = parse_x509_certificate(chain.first()?).ok()?;
    let names = &leaf.subject_alternative_name().ok()??.value.general_names;
    let has_all = request.hosts.keys().all(|host| names.contains(&GeneralName::DNSName(host)));
    let start = leaf.validity.not_before.timestamp();
    let end = leaf.validity.not_after.timestamp();
    has_all.then_some(Lifetime {
        id: renewal::identifier(&leaf),
        renewal: Timestamp::from_second(end - (end - start) / 3).ok()?,
        end: Timestamp::from_second(end).ok()?,
    })
}

/// Returns the lifetime of a Secret's certificate. Returns `None` unless we wrote the certificate,
/// its key is present, it covers all hosts, and it comes from this ACME directory.
pub(crate) fn current(secret: &Secret, request: &Request, directory: &str) -> Option<Lifetime> {
    let chain = our_chain(secret).filter(|_| annotation(secret, DIRECTORY) == Some(directory))?;
    let key_pem = text(secret, KEY)?.to_owned();
    Identity { chain_pem: chain.to_owned(), key_pem }.check().ok()?;
    lifetime(chain, request)
}

fn text<'a>(secret: &'a Secret, name: &str) -> Option<&'a str> {
    str::from_utf8(&secret.data.as_ref()?.get(name)?.0).ok()
}

fn annotation<'a>(secret: &'a Secret, name: &str) -> Option<&'a str> {
    secret.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

fn our_chain(secret: &Secret) -> Option<&str> {
    let chain = text(secret, CHAIN)?;
    (annotation(secret, DIGEST)? == sha256_hex(chain)).then_some(chain)
}

/// Returns whether overwriting the Secret would lose nothing, as with a chart's placeholder or an
/// emptied Secret of ours.
fn is_vacant(secret: &Secret) -> bool {
    let has_lost_chain = annotation(secret, DIGEST).is_some() && text(secret, CHAIN) == Some("");
    let is_empty = secret.data.iter().flatten().all(|(_, value)| value.0.is_empty());
    let is_plain = matches!(secret.type_.as_deref(), None | Some("Opaque" | TYPE));
    is_plain && (has_lost_chain || is_empty)
}

/// Returns whether the requested certificate can fully replace the Secret's certificate. It cannot
/// replace a CA certificate or one with additional hosts, because those have other users. Returns
/// `None` if the Secret has no readable certificate with alternative names.
fn is_covered(secret: &Secret, request: &Request) -> Option<bool> {
    let chain = tls::certificates(text(secret, CHAIN)?).ok()?;
    let (_, leaf) = parse_x509_certificate(chain.first()?).ok()?;
    let names = &leaf.subject_alternative_name().ok()??.value.general_names;
    let is_requested = |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(host) if request.hosts.contains_key(*host));
    Some(!leaf.is_ca() && !names.is_empty() && names.iter().all(is_requested))
}

/// Fails if an existing Secret must not be replaced.
pub(crate) async fn check_writable(
    client: &Client,
    secret: &Secret,
    request: &Request,
) -> Result<()> {
    const REMEDY: &str = "delete it, or name another Secret";
    ensure!(secret.immutable != Some(true), "it is immutable; {REMEDY}");
    let is_ours = our_chain(secret).is_some();
    let Some(certificate) = annotation(secret, CERT_MANAGER).filter(|_| !is_ours) else {
        ensure!(is_ours || is_vacant(secret), "Kontiki did not write its content; {REMEDY}");
        return Ok(());
    };
    ensure!(
        is_vacant(secret) || is_covered(secret, request) == Some(true),
        "cert-manager's certificate in it is also for other names; {REMEDY}"
    );
    let mut keys = secret.data.iter().flatten().map(|(key, _)| key.as_str());
    if let Some(keystore) = keys.find(|key| KEYSTORES.contains(key)) {
        bail!("Kontiki cannot renew its {keystore}; remove that key, or name another Secret");
    }
    let namespace = segment(&request.secret.namespace);
    let name = segment(certificate);
    let uri = format!("/apis/cert-manager.io/v1/namespaces/{namespace}/certificates/{name}");
    match client.call(Method::GET, &uri, None).await {
        Err(error) if error.is_not_found() => Ok(()),
        Err(error) => Err(error).context("cannot tell whether cert-manager still keeps it"),
        Ok(_) => bail!(
            "cert-manager still keeps it; \
             run `kubectl delete certificate {name} -n {namespace} --cascade=orphan`"
        ),
    }
}

/// Sets the certificate and its private key, also in the other formats that the Secret has.
fn set_identity(secret: &mut Secret, identity: &Identity) -> Result<()> {
    let Identity { chain_pem, key_pem } = identity;
    let data = secret.data.get_or_insert_default();
    data.insert(CHAIN.to_owned(), ByteString(chain_pem.clone().into_bytes()));
    data.insert(KEY.to_owned(), ByteString(key_pem.clone().into_bytes()));
    if let Some(combined) = data.get_mut(COMBINED) {
        combined.0 = format!("{key_pem}\n{chain_pem}").into_bytes();
    }
    if let Some(key_der) = data.get_mut(KEY_DER) {
        let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes());
        key_der.0 = key.context("cannot read the new private key")?.secret_der().to_vec();
    }
    Ok(())
}

/// Writes the certificate to its Secret. Keeps other keys, labels and annotations.
pub(crate) async fn store(
    client: &Client,
    request: &Request,
    identity: &Identity,
    directory: &str,
) -> Result<()> {
    let key = &request.secret;
    let old = client.find::<Secret>(&key.namespace, &key.name).await?;
    if let Some(old) = &old {
        check_writable(client, old, request).await?;
    }
    let exists = old.is_some();
    let mut secret = old.unwrap_or_default();
    secret.type_.get_or_insert_with(|| TYPE.to_owned());
    let metadata = &mut secret.metadata;
    metadata.namespace = Some(key.namespace.clone());
    metadata.name = Some(key.name.clone());
    metadata.labels.get_or_insert_default().insert(ACME.to_owned(), "true".to_owned());
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.remove(CERT_MANAGER);
    annotations.extend([
        (DIGEST.to_owned(), sha256_hex(&identity.chain_pem)),
        (DIRECTORY.to_owned(), directory.to_owned()),
    ]);
    set_identity(&mut secret, identity)?;
    // Both requests fail if another client has written since the check.
    let written = if exists { client.update(&secret).await } else { client.create(&secret).await };
    Ok(written.map(drop)?)
}
