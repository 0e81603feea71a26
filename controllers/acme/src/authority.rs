//! Places orders with the ACME authority: registers the account, completes the challenges and
//! fetches the certificate.

use std::{collections::BTreeMap, fmt::Display, time::Duration};

use anyhow::{Context, Result, bail};
use instant_acme::{
    Account, AccountBuilder, AuthorizationStatus, CertificateIdentifier, ChallengeStatus,
    ChallengeType, Error, ExternalAccountKey, Identifier, Key, NewAccount, NewOrder, Order,
    OrderStatus, RetryPolicy,
};
use kontiki_base::tls::Identity;
use kontiki_routing::challenges::Challenge;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::time::timeout;

use crate::{
    options::{Binding, Options},
    requests::Request,
    state::State,
    transport::{RetryAfter, Transport},
};

const ORDER_MAX: Duration = Duration::from_secs(300);
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(120));

pub(crate) struct Authority {
    options: Options,
    transport: Transport,
    account: Option<Account>,
    /// The key of a newly bound account, kept until it has been stored. An external account binding
    /// may be valid for only one account.
    unstored_key: Option<PrivatePkcs8KeyDer<'static>>,
}

/// The reason why an order produced no certificate.
pub(crate) struct Failure {
    pub(crate) error: anyhow::Error,
    pub(crate) pause: Option<RetryAfter>,
}

impl Authority {
    pub(crate) fn new(options: Options) -> Authority {
        Authority {
            transport: Transport::new(options.ca_file.clone()),
            options,
            account: None,
            unstored_key: None,
        }
    }

    pub(crate) async fn order(
        &mut self,
        request: &Request,
        replaced: Option<CertificateIdentifier<'_>>,
        state: &State,
    ) -> Result<Identity, Failure> {
        // After a failure the account is looked up again: the authority may have lost it.
        let account = match self.account.take() {
            Some(account) => account,
            None => self.register(state).await.map_err(|error| Failure {
                error: with_remedy(error.context("cannot register the account"), state),
                pause: self.take_pause().map(|pause| RetryAfter { is_general: true, ..pause }),
            })?,
        };
        let ordered = timeout(ORDER_MAX, Box::pin(order(&account, request, replaced, state))).await;
        let ordered = ordered.context("no certificate").flatten();
        let pause = self.take_pause();
        self.account = ordered.is_ok().then_some(account);
        ordered.map_err(|error| Failure { error: with_remedy(error, state), pause })
    }

    /// Stores the key of a newly bound account, if that has not succeeded yet.
    pub(crate) async fn store_key(&mut self, state: &State) -> Result<()> {
        if let Some(key) = &self.unstored_key {
            let stored = state.replace_account_key(key).await;
            stored.with_context(|| format!("cannot write the Secret {}", state.secret()))?;
            self.unstored_key = None;
        }
        Ok(())
    }

    fn take_pause(&self) -> Option<RetryAfter> {
        self.transport.pause.lock().take()
    }

    /// Registers the account. If the authority already knows the key, it returns the existing
    /// account.
    async fn register(&mut self, state: &State) -> Result<Account> {
        self.store_key(state).await?;
        let der = state.account_key().await?;
        let key = (Key::from_pkcs8_der(der.clone_key())?, der.into());
        let directory = self.options.directory.clone();
        let account = match &self.options.binding {
            None => self.builder().create_from_key(key, directory).await?.0,
            Some(binding) => match self.builder().from_key(key, directory).await {
                Err(error) if is_problem(&error, "accountDoesNotExist") => {
                    let (account, key) = self.bind(binding).await?;
                    self.unstored_key = Some(key);
                    self.store_key(state).await?;
                    account
                }
                known => known?.0,
            },
        };
        if let Some(contact) = &self.options.contact {
            account.update_contacts(&[contact]).await?;
        }
        Ok(account)
    }

    /// Creates an account with an external account binding. The ACME library generates the key
    /// itself in this case, so the key can only be stored afterwards.
    async fn bind(&self, binding: &Binding) -> Result<(Account, PrivatePkcs8KeyDer<'static>)> {
        let contact = Vec::from_iter(self.options.contact.as_deref());
        let new = NewAccount {
            contact: &contact,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let external = ExternalAccountKey::new(binding.id.clone(), &binding.key);
        let directory = self.options.directory.clone();
        let (account, credentials) =
            self.builder().create(&new, directory, Some(&external)).await?;
        Ok((account, credentials.private_key().clone_key()))
    }

    fn builder(&self) -> AccountBuilder {
        Account::builder_with_http(Box::new(self.transport.clone()))
    }
}

fn is_problem(error: &Error, kind: &str) -> bool {
    let Error::Api(problem) = error else { return false };
    problem.r#type.as_ref().and_then(|urn| urn.rsplit(':').next()) == Some(kind)
}

/// Adds a remedy to an error. The remedy comes first, because the ledger truncates long messages.
fn with_remedy(error: anyhow::Error, state: &State) -> anyhow::Error {
    let Some(cause) = error.downcast_ref::<Error>() else { return error };
    if is_problem(cause, "externalAccountRequired") {
        return error.context("give --acme-external-account-file");
    }
    // The message has to be matched, because no error type distinguishes a closed account from
    // other rejections.
    let words = cause.to_string();
    if is_problem(cause, "unauthorized")
        && ["deactivated", "revoked"].iter().any(|word| words.contains(word))
    {
        return error.context(format!("delete the Secret {} for a new account", state.secret()));
    }
    error
}

async fn order(
    account: &Account,
    request: &Request,
    replaced: Option<CertificateIdentifier<'_>>,
    state: &State,
) -> Result<Identity> {
    let hosts: Vec<_> = request.hosts.keys().cloned().map(Identifier::Dns).collect();
    // A replacement order falls back to a normal order. The authority may not support replacements,
    // may already have replaced the certificate, or may attribute it to another account.
    let replacement = match replaced {
        Some(id) => account.new_order(&NewOrder::new(&hosts).replaces(id)).await.ok(),
        None => None,
    };
    let mut order = match replacement {
        Some(order) => order,
        None => account.new_order(&NewOrder::new(&hosts)).await?,
    };
    state.publish(challenges(&mut order, request).await?).await?;
    let mut authorizations = order.authorizations();
    while let Some(mut authorization) = authorizations.next().await.transpose()? {
        // The authority may return the order of a former leader, with its validations under way.
        if authorization.status == AuthorizationStatus::Pending
            && let Some(mut challenge) = authorization.challenge(ChallengeType::Http01)
            && challenge.status == ChallengeStatus::Pending
        {
            // A quick authority has the outcome of the validation in this very answer.
            match challenge.set_ready().await {
                refusal @ Err(Error::Api(_)) => {
                    refusal.context(not_validated(challenge.identifier()))?
                }
                answer => answer?,
            }
        }
    }
    let polled = order.poll_ready(&POLLING).await;
    if order.state().status == OrderStatus::Invalid || order.state().error.is_some() {
        check_validations(&mut order).await?;
    }
    if polled? != OrderStatus::Ready {
        bail!("the authority has declared the order invalid");
    }
    let (csr, key_pem) =
        kontiki_base::pki::server_request(request.hosts.keys().cloned().collect())?;
    order.finalize_csr(&csr).await?;
    let identity = Identity { chain_pem: order.poll_certificate(&POLLING).await?, key_pem };
    identity.check().context("the issued certificate cannot be used")?;
    Ok(identity)
}

/// Returns the pending HTTP-01 challenges of an order by token, encoded for the nodes.
async fn challenges(order: &mut Order, request: &Request) -> Result<BTreeMap<String, String>> {
    let mut authorizations = order.authorizations();
    let mut open = BTreeMap::new();
    while let Some(mut authorization) = authorizations.next().await.transpose()? {
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }
        let host = authorization.identifier().to_string();
        let listeners = request.hosts.get(&host).into_iter().flatten().cloned().collect();
        let offered = authorization.challenge(ChallengeType::Http01);
        let offered = offered.with_context(|| format!("HTTP-01 is not offered for {host}"))?;
        let key_authorization = offered.key_authorization().as_str().to_owned();
        let challenge = Challenge { host, key_authorization, listeners };
        open.insert(offered.token.clone(), challenge.encode());
    }
    Ok(open)
}

/// Fails with the reason of the first failed challenge, because the order itself may not include
/// it.
async fn check_validations(order: &mut Order) -> Result<()> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await.transpose()? {
        if let Some(problem) =
            authorization.challenges.iter().find_map(|challenge| challenge.error.as_ref())
        {
            let detail = problem.detail.clone().unwrap_or_else(|| problem.to_string());
            bail!("{}: {detail}", not_validated(authorization.identifier()));
        }
    }
    Ok(())
}

fn not_validated(host: impl Display) -> String {
    format!("the authority cannot validate {host}")
}
