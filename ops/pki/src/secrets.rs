//! The private keys that all servers share, and the steps of their rotation.
//!
//! A new authority signs at once. Its chains have a certificate of it that the old one has signed,
//! so they are accepted by clients and nodes that know only the old one. The old one is trusted
//! until it is retired.

use anyhow::{Context, Result, bail};
use jiff::Timestamp;
use kontiki_base::{pki, pki::Authority, tls, tls::Roots};
use rustls::pki_types::UnixTime;
use serde::{Deserialize, Serialize};

const CLUSTER: &str = "kontiki-cluster";
const STORE: &str = "kontiki-store";
const FRONT_PROXY: &str = "kontiki-front-proxy";
/// For how many rotations a client that never reads the CA again can verify the servers.
const CROSS_SIGNED_MAX: usize = 3;

/// A certificate authority with its key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Root {
    pub(super) certificate: String,
    pub(super) key: String,
    /// This CA's certificate cross-signed by its predecessor, followed by the cross-signed
    /// certificates of recent predecessors.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    cross: String,
    /// Its predecessor, until that is retired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    previous: Option<Box<Root>>,
    /// Hashes of the retired predecessors.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    retired: Vec<String>,
    /// The certificates above an imported CA. They are sent and published, but verify no client,
    /// because a company's root has signed much else.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    issuers: String,
    /// The separate CA of clients that k3s has. It is trusted for as long as this one is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    clients: Option<Box<Root>>,
}

impl Root {
    pub(super) fn new(certificate: String, key: String) -> Root {
        Root {
            certificate,
            key,
            cross: String::new(),
            previous: None,
            retired: Vec::new(),
            issuers: String::new(),
            clients: None,
        }
    }

    /// Takes over a CA of another cluster. The first certificate of its file is the one that signs.
    pub fn imported(authority: &Authority) -> Result<Root> {
        let (certificate, issuers) = split_chain(&authority.certificate_pem)?;
        let root = Root { issuers, ..Root::new(certificate, authority.key_pem.clone()) };
        let request = pki::CertificateRequest::client("probe", None);
        let chain = tls::certificates(&root.authority().issue(&request)?.chain_pem)?;
        let roots = root.roots().store()?;
        tls::peer::verify_client(&chain, &roots, UnixTime::now()).context(
            "the key does not belong to the first certificate, or that is not valid yet",
        )?;
        Ok(root)
    }

    /// Also trusts the clients of another CA.
    pub fn with_clients(self, clients: Root) -> Root {
        Root { clients: Some(Box::new(clients)), ..self }
    }

    /// Returns the separate CA of clients, if the cluster was imported with one and still trusts it.
    pub fn client_authority(&self) -> Option<Authority> {
        self.trusted().find_map(|root| Some(root.clients.as_ref()?.authority()))
    }

    /// Returns the certificates by which kubeconfigs and pods verify the servers. Some clients
    /// accept no chain that ends below a self-signed root.
    pub fn published(&self) -> String {
        self.trusted().flat_map(|root| [root.certificate.as_str(), &root.issuers]).collect()
    }

    fn generate(name: &str) -> Result<Root> {
        let authority = Authority::generate(name)?;
        Ok(Root::new(authority.certificate_pem, authority.key_pem))
    }

    /// Returns this CA without the second CA that exists during a rotation.
    pub fn authority(&self) -> Authority {
        Authority { certificate_pem: self.certificate.clone(), key_pem: self.key.clone() }
    }

    /// Returns this CA as a signer, with the chain for the certificates that it issues. The chain
    /// ends with all trusted roots, because a join token pins one of them.
    pub fn signer(&self) -> Authority {
        let certificate_pem = format!("{}{}", self.cross, self.published());
        Authority { certificate_pem, key_pem: self.key.clone() }
    }

    /// Returns this CA and, unless it is retired, its predecessor.
    pub fn trusted(&self) -> impl Iterator<Item = &Root> {
        [self].into_iter().chain(self.previous.as_deref())
    }

    /// Returns the certificates of the trusted CAs, for verification.
    pub fn roots(&self) -> Roots {
        let all = self.trusted().flat_map(|root| [root].into_iter().chain(root.clients.as_deref()));
        Roots { pem: all.map(|root| root.certificate.as_str()).collect() }
    }

    /// Hashes of its predecessors that are not trusted any more.
    pub fn retired(&self) -> &[String] {
        &self.retired
    }

    fn rotate(&mut self, name: &str) -> Result<()> {
        // Verifiers find issuers by name, so each CA gets a unique name.
        let name = format!("{name}-{}", self.retired.len() + 2);
        let (next, cross) = self.authority().successor(&name)?;
        let previous = Root {
            issuers: std::mem::take(&mut self.issuers),
            clients: self.clients.take(),
            ..Root::new(self.certificate.clone(), self.key.clone())
        };
        (self.certificate, self.key) = (next.certificate_pem, next.key_pem);
        let earlier = self.cross.split_inclusive(super::PEM_END).take(CROSS_SIGNED_MAX - 1);
        self.cross = [cross.as_str()].into_iter().chain(earlier).collect();
        self.previous = Some(Box::new(previous));
        Ok(())
    }

    fn retire(&mut self) -> Result<()> {
        if let Some(previous) = self.previous.take() {
            self.retired.push(previous.authority().fingerprint()?);
        }
        Ok(())
    }
}

/// Splits a file of certificates into the first one and the others, without any text between them.
fn split_chain(pem: &str) -> Result<(String, String)> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    let end = super::PEM_END.trim_end();
    let bodies = pem.split(BEGIN).skip(1).filter_map(|rest| Some(rest.split_once(end)?.0));
    let mut certificates = bodies.map(|body| format!("{BEGIN}{}{end}\n", body.replace('\r', "")));
    let first = certificates.next().context("it has no certificate")?;
    Ok((first, certificates.collect()))
}

/// A service account key that verifies tokens but does not sign.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SecondKey {
    /// It signs once all servers have it.
    Next { key: String },
    /// It signed until this second.
    Previous { key: String, until: i64 },
}

impl SecondKey {
    /// PKCS#8 PEM.
    pub fn pem(&self) -> &str {
        let (SecondKey::Next { key } | SecondKey::Previous { key, .. }) = self;
        key
    }
}

/// The private keys that all servers of a cluster share.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secrets {
    pub cluster: Root,
    pub store: Root,
    pub front_proxy: Root,
    /// PKCS#8 PEM of the key that signs service account tokens.
    pub service_account_key: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_service_account_key: Option<SecondKey>,
    /// The PEMs of further keys that verified tokens in the cluster that this one was imported from.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    imported_service_account_keys: Vec<String>,
    /// Rises with each step of a rotation; 0 before the first.
    #[serde(default)]
    pub serial: u64,
    /// Certificates that were issued under a lower serial are to be replaced.
    #[serde(default)]
    pub certificates_serial: u64,
}

impl Secrets {
    /// Secrets that were never rotated.
    pub(super) fn new([cluster, store, front_proxy]: [Root; 3], key: String) -> Secrets {
        Secrets {
            cluster,
            store,
            front_proxy,
            service_account_key: key,
            second_service_account_key: None,
            imported_service_account_keys: Vec::new(),
            serial: 0,
            certificates_serial: 0,
        }
    }

    /// The secrets of a new cluster.
    pub fn generate() -> Result<Secrets> {
        let roots =
            [Root::generate(CLUSTER)?, Root::generate(STORE)?, Root::generate(FRONT_PROXY)?];
        Ok(Secrets::new(roots, pki::signing_request()?.1))
    }

    /// The secrets of an imported cluster. The store gets a new CA, so that the members and clients
    /// of the old etcd cannot reach it.
    pub fn imported(
        cluster: Root,
        front_proxy: Root,
        signing_key: String,
        verifying_keys: Vec<String>,
        now: Timestamp,
    ) -> Result<Secrets> {
        let mut secrets = Secrets::new([cluster, Root::generate(STORE)?, front_proxy], signing_key);
        secrets.imported_service_account_keys = verifying_keys;
        // Only secrets with a serial are saved whole.
        secrets.advance(now);
        Ok(secrets)
    }

    /// The PEMs of the keys that verify service account tokens, but do not sign them.
    pub fn verifying_keys(&self) -> Vec<&str> {
        let second = self.second_service_account_key.iter().map(SecondKey::pem);
        second.chain(self.imported_service_account_keys.iter().map(String::as_str)).collect()
    }

    /// Whether older keys of the cluster that this one was imported from still verify tokens.
    pub fn has_imported_service_account_keys(&self) -> bool {
        !self.imported_service_account_keys.is_empty()
    }

    /// The hash in new join tokens.
    pub fn fingerprint(&self) -> Result<String> {
        Ok(self.cluster.authority().fingerprint()?)
    }

    /// The hashes in all join tokens that this cluster ever had, the current one first.
    pub fn fingerprints(&self) -> Result<Vec<String>> {
        let mut all = super::fingerprints(&self.cluster.roots())?;
        all.extend_from_slice(self.cluster.retired());
        Ok(all)
    }

    /// Raises the serial, at least to the current time in milliseconds, so that no serial is reused
    /// after a restore.
    fn advance(&mut self, now: Timestamp) {
        self.serial = (self.serial + 1).max(now.as_millisecond().try_into().unwrap_or(0));
    }

    /// Has all servers and agents replace their certificates.
    pub fn rotate_certificates(&mut self, now: Timestamp) {
        self.advance(now);
        self.certificates_serial = self.serial;
    }

    /// Whether there are old authorities to retire.
    pub fn trusts_old_authorities(&self) -> bool {
        self.cluster.previous.is_some()
    }

    /// Makes new authorities, unless the old ones of the last rotation are still trusted.
    pub fn rotate_authorities(&mut self, now: Timestamp) -> Result<()> {
        if !self.trusts_old_authorities() {
            self.cluster.rotate(CLUSTER)?;
            self.store.rotate(STORE)?;
            self.front_proxy.rotate(FRONT_PROXY)?;
            self.rotate_certificates(now);
        }
        Ok(())
    }

    /// Stops trusting the old authorities, if there are any.
    pub fn retire_authorities(&mut self, now: Timestamp) -> Result<()> {
        if self.trusts_old_authorities() {
            for root in [&mut self.cluster, &mut self.store, &mut self.front_proxy] {
                root.retire()?;
            }
            self.advance(now);
        }
        Ok(())
    }

    /// Makes the next service account key, unless an interrupted rotation has left one.
    pub fn add_service_account_key(&mut self, now: Timestamp) -> Result<()> {
        match self.second_service_account_key {
            None => {
                let key = pki::signing_request()?.1;
                self.second_service_account_key = Some(SecondKey::Next { key });
                self.advance(now);
            }
            Some(SecondKey::Next { .. }) => {}
            Some(SecondKey::Previous { .. }) => bail!(
                "the key before the current one is still accepted; retire it first with `kontiki \
                 rotate service-account-key --retire`"
            ),
        }
        Ok(())
    }

    /// Lets the next service account key sign, if there is one.
    pub fn switch_service_account_key(&mut self, now: Timestamp) {
        if let Some(SecondKey::Next { key }) = self.second_service_account_key.clone() {
            let key = std::mem::replace(&mut self.service_account_key, key);
            let until = now.as_second();
            self.second_service_account_key = Some(SecondKey::Previous { key, until });
            self.advance(now);
        }
    }

    /// Stops accepting the previous service account key and the imported ones, if there are any.
    pub fn retire_service_account_key(&mut self, now: Timestamp) {
        if !std::mem::take(&mut self.imported_service_account_keys).is_empty() {
            self.advance(now);
        }
        if let Some(SecondKey::Previous { .. }) = self.second_service_account_key {
            self.second_service_account_key = None;
            self.advance(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::constant(1_800_000_000, 0);

    #[test]
    fn steps_of_a_rotation_of_authorities_can_be_repeated() {
        let mut secrets = Secrets::generate().unwrap();
        let old = secrets.fingerprint().unwrap();
        secrets.rotate_authorities(NOW).unwrap();
        let (started, new) = (secrets.clone(), secrets.fingerprint().unwrap());
        secrets.rotate_authorities(NOW).unwrap();
        assert!(secrets == started && secrets.certificates_serial == secrets.serial);
        let trusted = |secrets: &Secrets| crate::fingerprints(&secrets.cluster.roots());
        assert_eq!(trusted(&secrets).unwrap(), [new.as_str(), &old]);
        secrets.retire_authorities(NOW).unwrap();
        secrets.retire_authorities(NOW).unwrap();
        assert_eq!(secrets.serial, started.serial + 1);
        assert_eq!(trusted(&secrets).unwrap(), [new.as_str()]);
        assert_eq!(secrets.fingerprints().unwrap(), [new, old]);
    }

    #[test]
    fn first_root_verifies_the_certificates_of_three_rotations() {
        let mut secrets = Secrets::generate().unwrap();
        let first = secrets.cluster.roots().store().unwrap();
        for is_verified in [true, true, true, false] {
            secrets.rotate_authorities(NOW).unwrap();
            secrets.retire_authorities(NOW).unwrap();
            let request = pki::CertificateRequest::client("jane", None);
            let chain = secrets.cluster.signer().issue(&request).unwrap().chain_pem;
            let chain = tls::certificates(&chain).unwrap();
            let verified = tls::peer::verify_client(&chain, &first, UnixTime::now());
            assert_eq!(verified.is_ok(), is_verified);
        }
    }

    fn accepts(secrets: &Secrets, authority: &Authority) -> bool {
        let request = pki::CertificateRequest::client("jane", None);
        let chain = tls::certificates(&authority.issue(&request).unwrap().chain_pem).unwrap();
        let roots = secrets.cluster.roots().store().unwrap();
        tls::peer::verify_client(&chain, &roots, UnixTime::now()).is_ok()
    }

    #[test]
    fn imported_keys_are_trusted_without_their_issuers_and_until_they_are_retired() {
        let company = Authority::generate("company").unwrap();
        let (servers, signed) = company.successor("servers").unwrap();
        let chain = format!("{signed}{}", company.certificate_pem);
        let as_saved = format!("subject=servers\r\n{}", chain.trim_end().replace('\n', "\r\n"));
        let servers = Authority { certificate_pem: as_saved, ..servers };
        let clients = Authority::generate("clients").unwrap();
        let cluster = Root::imported(&servers).unwrap();
        let cluster = cluster.with_clients(Root::imported(&clients).unwrap());
        let front_proxy = Root::generate(FRONT_PROXY).unwrap();
        let older = vec!["older".to_owned()];
        let mut secrets =
            Secrets::imported(cluster, front_proxy, "key".into(), older, NOW).unwrap();

        assert_eq!(secrets.cluster.published(), chain.replace('\r', ""));
        assert!(accepts(&secrets, &secrets.cluster.signer()) && accepts(&secrets, &clients));
        assert!(!accepts(&secrets, &company));
        secrets.rotate_authorities(NOW).unwrap();
        assert_eq!(secrets.cluster.client_authority(), Some(clients.clone()));
        assert!(accepts(&secrets, &clients));
        secrets.retire_authorities(NOW).unwrap();
        assert!(!accepts(&secrets, &clients));
        assert_eq!(secrets.verifying_keys(), ["older"]);
        secrets.retire_service_account_key(NOW);
        assert!(secrets.verifying_keys().is_empty());

        let mismatched = Authority { key_pem: company.key_pem, ..clients };
        assert!(Root::imported(&mismatched).is_err());
    }

    #[test]
    fn service_account_key_verifies_before_and_after_it_signs() {
        let mut secrets = Secrets::generate().unwrap();
        let old = secrets.service_account_key.clone();
        let second = |secrets: &Secrets| {
            secrets.second_service_account_key.as_ref().map(|key| key.pem().to_owned())
        };
        secrets.add_service_account_key(NOW).unwrap();
        let new = second(&secrets).unwrap();
        secrets.add_service_account_key(NOW).unwrap();
        secrets.retire_service_account_key(NOW);
        assert!(secrets.service_account_key == old && second(&secrets) == Some(new.clone()));
        secrets.switch_service_account_key(NOW);
        assert!(secrets.service_account_key == new && second(&secrets) == Some(old));
        assert!(secrets.add_service_account_key(NOW).is_err());
        secrets.retire_service_account_key(NOW);
        assert!(secrets.service_account_key == new && second(&secrets).is_none());
    }
}
