//! The CAs of the old cluster, and its keys of service account tokens.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use kontiki_access::authn::service_account::TokenKeys;
use kontiki_base::{
    pki::{Authority, CertificateRequest, Usage},
    tls::{self, Roots},
};
use kontiki_files::text;
use kontiki_pki::{Root, Secrets};
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

use crate::connection::Credentials;

pub(crate) struct CaFiles {
    pub(crate) certificates: PathBuf,
    pub(crate) key: PathBuf,
}

pub(crate) struct KeyFiles {
    /// The CA that has signed the API server's certificate.
    pub(crate) cluster: CaFiles,
    /// The CA that signs the certificates of clients, if that is another one.
    pub(crate) clients: Option<CaFiles>,
    /// All certificates that the API server trusts for clients.
    pub(crate) trusted_clients: PathBuf,
    pub(crate) front_proxy: CaFiles,
    pub(crate) serving_certificate: PathBuf,
    /// The first key of this file signs tokens.
    pub(crate) token_signing_key: PathBuf,
    pub(crate) token_verifying_keys: Vec<PathBuf>,
}

impl CaFiles {
    fn read(&self) -> Result<Authority> {
        Ok(Authority {
            certificate_pem: text::read(&self.certificates)?,
            key_pem: first_key(&self.key).context("Kontiki needs the key of this CA")?,
        })
    }

    fn import(&self) -> Result<Root> {
        let root = Root::imported(&self.read()?);
        root.with_context(|| format!("cannot use the CA {}", self.certificates.display()))
    }
}

impl KeyFiles {
    /// Returns an administrator's credentials for the old and for the new cluster.
    pub(crate) fn administrator(&self) -> Result<Credentials> {
        let clients = self.clients.as_ref().unwrap_or(&self.cluster).import()?;
        let roots = Roots { pem: self.cluster.import()?.published() };
        Credentials::administrator(&clients.signer(), roots)
    }

    /// Issues the credentials of an API server with these names and addresses.
    pub(crate) fn api_server(&self, hosts: &[String]) -> Result<Credentials> {
        let cluster = self.cluster.import()?;
        let addresses = hosts.iter().filter_map(|host| host.parse().ok()).collect();
        let names = hosts.iter().filter(|host| host.parse::<IpAddr>().is_err()).cloned().collect();
        let request =
            CertificateRequest::serving("kontiki-import", names, addresses, Usage::Server);
        Ok(Credentials { identity: cluster.signer().issue(&request)?, roots: cluster.roots() })
    }

    /// Returns the hash of the cluster's CA for a join token.
    pub(crate) fn fingerprint(&self) -> Result<String> {
        Ok(self.cluster.read()?.fingerprint()?)
    }

    pub(crate) fn secrets(&self) -> Result<Secrets> {
        let mut cluster = self.cluster.import()?;
        self.check_serving_certificate(&cluster)?;
        if let Some(clients) = &self.clients {
            cluster = cluster.with_clients(clients.import()?);
        }
        let signing_key = first_key(&self.token_signing_key)?;
        let token_keys = TokenKeys::new(&signing_key, "");
        let token_keys = token_keys.with_context(|| cannot_use(&self.token_signing_key))?;
        let mut older_keys = Vec::new();
        for path in &self.token_verifying_keys {
            for key in pem_blocks(&text::read(path)?) {
                token_keys.replace(&signing_key, &[&key]).with_context(|| cannot_use(path))?;
                if token_keys.published().len() > 1 {
                    older_keys.push(key);
                }
            }
        }
        let front_proxy = self.front_proxy.import()?;
        Secrets::imported(cluster, front_proxy, signing_key, older_keys, Timestamp::now())
    }

    /// Returns the further certificates that the old API server trusts for clients, such as a
    /// company's root. They go on opening the API, but neither kubelets nor the cluster's keys.
    pub(crate) fn further_client_cas(&self) -> Result<String> {
        let own = self.clients.as_ref().unwrap_or(&self.cluster);
        let own_certificate = tls::certificates(&text::read(&own.certificates)?)?.swap_remove(0);
        let is_own = |block: &String| {
            tls::certificates(block).is_ok_and(|parsed| parsed[0] == own_certificate)
        };
        let mut blocks = pem_blocks(&text::read(&self.trusted_clients)?);
        blocks.retain(|block| block.starts_with("-----BEGIN CERTIFICATE-----"));
        ensure!(
            blocks.iter().any(is_own),
            "{} lacks the CA {}, whose clients Kontiki would admit; no such layout is known",
            self.trusted_clients.display(),
            own.certificates.display()
        );
        blocks.retain(|block| !is_own(block));
        Ok(blocks.concat())
    }

    /// Returns the names and addresses in the API server's certificate.
    pub(crate) fn serving_names(&self) -> Result<Vec<String>> {
        let chain = tls::certificates(&text::read(&self.serving_certificate)?)?;
        let (_, certificate) = parse_x509_certificate(&chain[0])?;
        let extension = certificate.subject_alternative_name()?;
        let names = extension.iter().flat_map(|extension| &extension.value.general_names);
        let as_text = |name: &GeneralName<'_>| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            GeneralName::IPAddress(bytes) => <[u8; 4]>::try_from(*bytes)
                .map(IpAddr::from)
                .or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from))
                .ok()
                .map(|address| address.to_string()),
            _ => None,
        };
        Ok(names.filter_map(as_text).collect())
    }

    /// Fails if clients verify the old API server by another CA than the one that Kontiki gets.
    fn check_serving_certificate(&self, cluster: &Root) -> Result<()> {
        let chain = tls::certificates(&text::read(&self.serving_certificate)?)?;
        let roots = tls::certificates(&cluster.roots().pem)?;
        let (_, serving) = parse_x509_certificate(&chain[0])?;
        let (_, root) = parse_x509_certificate(&roots[0])?;
        ensure!(
            serving.verify_signature(Some(root.public_key())).is_ok(),
            "{} is not signed by {}, so kubeconfigs would not trust Kontiki; renew it with that CA",
            self.serving_certificate.display(),
            self.cluster.certificates.display()
        );
        Ok(())
    }
}

fn cannot_use(path: &Path) -> String {
    format!("cannot use the key {}", path.display())
}

fn first_key(path: &Path) -> Result<String> {
    let mut blocks = pem_blocks(&text::read(path)?).into_iter();
    let key = blocks.find(|block| block.contains("PRIVATE KEY-----"));
    key.with_context(|| format!("{} has no private key", path.display()))
}

/// Splits a file into its keys and certificates. Other text, and the parameters that `openssl
/// ecparam` writes before a key, are dropped.
fn pem_blocks(text: &str) -> Vec<String> {
    let mut blocks = Vec::new();
    let mut current: Option<String> = None;
    for line in text.lines().map(str::trim) {
        if line.starts_with("-----BEGIN ") && !line.contains("PARAMETERS") {
            current = Some(String::new());
        }
        if let Some(block) = &mut current {
            block.push_str(line);
            block.push('\n');
        }
        if line.starts_with("-----END ") {
            blocks.extend(current.take());
        }
    }
    blocks
}
