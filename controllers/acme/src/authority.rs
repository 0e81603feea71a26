//! One order at the authority, from the account to the certificate.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result, bail};
use instant_acme::{
    Account, AuthorizationStatus, ChallengeStatus, ChallengeType, Identifier, Key, NewOrder, Order,
    OrderStatus, RetryPolicy,
};
use kontiki_base::tls::Identity;
use kontiki_routing::challenges::Challenge;
use tokio::time::timeout;

use crate::{
    options::Options,
    requests::Request,
    state::State,
    transport::{Pause, Transport},
};

const ORDER_MAX: Duration = Duration::from_secs(300);
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(120));

pub(crate) struct Authority {
    options: Options,
    transport: Transport,
    account: Option<Account>,
}

/// Why there is no certificate.
pub(crate) struct Failure {
    pub(crate) error: anyhow::Error,
    pub(crate) pause: Option<Pause>,
}

impl Authority {
    pub(crate) fn new(options: Options) -> Authority {
        Authority { transport: Transport::new(options.ca_file.clone()), options, account: None }
    }

    pub(crate) async fn order(
        &mut self,
        request: &Request,
        state: &State,
    ) -> Result<Identity, Failure> {
        // After a failure the account is looked up again: the authority may have lost it.
        let account = match self.account.take() {
            Some(account) => account,
            None => self.register(state).await.map_err(|error| Failure {
                error: error.context("cannot register the account"),
                pause: self.take_pause().map(|pause| Pause { is_general: true, ..pause }),
            })?,
        };
        let ordered = timeout(ORDER_MAX, Box::pin(order(&account, request, state))).await;
        let (ordered, pause) = (ordered.context("no certificate").flatten(), self.take_pause());
        self.account = ordered.is_ok().then_some(account);
        ordered.map_err(|error| Failure { error, pause })
    }

    fn take_pause(&self) -> Option<Pause> {
        self.transport.pause.lock().take()
    }

    /// For a key that it knows, the authority returns the existing account.
    async fn register(&self, state: &State) -> Result<Account> {
        let der = state.account_key().await?;
        let key = (Key::from_pkcs8_der(der.clone_key())?, der.into());
        let builder = Account::builder_with_http(Box::new(self.transport.clone()));
        let (account, _) = builder.create_from_key(key, self.options.directory.clone()).await?;
        if let Some(contact) = &self.options.contact {
            account.update_contacts(&[contact]).await?;
        }
        Ok(account)
    }
}

async fn order(account: &Account, request: &Request, state: &State) -> Result<Identity> {
    let hosts: Vec<_> = request.hosts.keys().cloned().map(Identifier::Dns).collect();
    let mut order = account.new_order(&NewOrder::new(&hosts)).await?;
    state.publish(challenges(&mut order, request).await?).await?;
    let mut authorizations = order.authorizations();
    while let Some(mut authorization) = authorizations.next().await.transpose()? {
        // The authority may return the order of a former leader, with its validations under way.
        if authorization.status == AuthorizationStatus::Pending
            && let Some(mut challenge) = authorization.challenge(ChallengeType::Http01)
            && challenge.status == ChallengeStatus::Pending
        {
            challenge.set_ready().await?;
        }
    }
    let polled = order.poll_ready(&POLLING).await;
    if order.state().status == OrderStatus::Invalid {
        check_validations(&mut order).await?;
    }
    if polled? != OrderStatus::Ready {
        bail!("the authority has declared the order invalid");
    }
    let key_pem = order.finalize().await?;
    let identity = Identity { chain_pem: order.poll_certificate(&POLLING).await?, key_pem };
    identity.check().context("the issued certificate cannot be used")?;
    Ok(identity)
}

/// The open challenges of an order, as the nodes read them.
async fn challenges(order: &mut Order, request: &Request) -> Result<BTreeMap<String, String>> {
    let (mut authorizations, mut open) = (order.authorizations(), BTreeMap::new());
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

/// Fails with the reason of the first failed challenge, which the order itself need not have.
async fn check_validations(order: &mut Order) -> Result<()> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await.transpose()? {
        if let Some(problem) = authorization.challenges.iter().find_map(|one| one.error.as_ref()) {
            let detail = problem.detail.clone().unwrap_or_else(|| problem.to_string());
            bail!("the authority cannot validate {}: {detail}", authorization.identifier());
        }
    }
    Ok(())
}
