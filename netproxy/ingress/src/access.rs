//! Enforces the access restrictions of a route, in the same order as nginx.
//!
//! ```text
//! certificate -> limits -> all or any of (source, password, external service)
//! ```

mod answers;
mod authorities;
mod basic;
mod certificate;
mod crypt;
mod denial;
mod external;
#[cfg(test)]
mod fuzz;
mod gates;
mod limits;
mod password;

use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use kontiki_routing::{access::Access, action::Responses};
use tokio::time::Instant;

use self::{
    authorities::Authorities,
    basic::Users,
    denial::{Denial, deny, fail, redirect, unauthorized},
    external::External,
    limits::Counters,
};
pub(crate) use self::{
    external::{Sending, Subrequest, Subrequests},
    gates::Gates,
    limits::Slot,
};
use crate::{
    cause::Cause,
    forwarded::{is_alike, is_ambiguous, remove_headers},
    presented::CERTIFICATE_HEADERS,
    variables::Variables,
};

/// The restrictions of a route, with the content of their Secrets and ConfigMaps.
pub(crate) struct Gate {
    access: Arc<Access>,
    counters: Arc<Counters>,
    users: Option<Arc<Users>>,
    authorities: Option<Arc<Authorities>>,
    external: Option<External>,
}

/// The data that access checks add to a request and its response.
pub(crate) struct Admitted {
    access: Arc<Access>,
    /// The headers to send to the pod.
    pub(crate) headers: HeaderMap,
    pub(crate) slot: Option<Slot>,
    cookies: Vec<HeaderValue>,
}

#[derive(Clone, Copy)]
enum Check {
    Source,
    Password,
    Service,
}

/// The result of an access check, or `None` if the check does not apply.
type CheckResult = Option<Result<(), Denial>>;

impl Gate {
    pub(crate) async fn admit(
        &self,
        proxy: &impl Subrequests,
        sent: &Variables<'_>,
    ) -> Result<Admitted, Denial> {
        let access = self.access.clone();
        if access.basic.is_some() != self.users.is_some()
            || access.external.is_some() != self.external.is_some()
        {
            return Err(unusable_object());
        }
        let headers = self.check_certificate(sent)?;
        let count = |limits| self.counters.admit(limits, sent.client.ip, Instant::now());
        let slot = access.limits.as_ref().map_or(Ok(None), count);
        let slot = slot.map_err(|error| Box::new(error.response()))?;
        let mut admitted = Admitted { access, headers, slot, cookies: Vec::new() };
        let Err(mut denial) = self.satisfy(proxy, sent, &mut admitted).await else {
            return Ok(admitted);
        };
        if denial.status() == StatusCode::UNAUTHORIZED
            && let Some(page) =
                self.access.external.as_ref().and_then(|external| external.sign_in.as_ref())
            && let Some(location) =
                sent.render(page).and_then(|url| url.into_bytes().try_into().ok())
        {
            denial = redirect(location);
        }
        admitted.finish(denial.status(), denial.headers_mut());
        Err(denial)
    }

    /// Checks the client's certificate if one is asked for, and returns the headers for the pod.
    pub(crate) fn check_certificate(&self, sent: &Variables<'_>) -> Result<HeaderMap, Denial> {
        let Some(wanted) = &self.access.certificate else { return Ok(HeaderMap::new()) };
        certificate::check(wanted, self.authorities.as_ref().ok_or_else(unusable_object)?, sent)
    }

    async fn satisfy(
        &self,
        proxy: &impl Subrequests,
        sent: &Variables<'_>,
        admitted: &mut Admitted,
    ) -> Result<(), Denial> {
        let any = self.access.satisfy_any;
        let mut denied: Option<Denial> = None;
        for check in [Check::Source, Check::Password, Check::Service] {
            let verdict = match check {
                Check::Source => self.check_source(sent),
                Check::Password => self.check_password(sent).await,
                Check::Service => self.ask_service(proxy, sent, admitted).await,
            };
            match verdict {
                Some(Ok(())) if any => return Ok(()),
                Some(Err(denial)) if any && denial.status().is_client_error() => {
                    // A 401 takes precedence, so that the client learns that it can still log in.
                    let challenge =
                        denied.filter(|earlier| earlier.status() == StatusCode::UNAUTHORIZED);
                    denied = challenge.or(Some(denial));
                }
                Some(Err(denial)) => return Err(denial),
                Some(Ok(())) | None => {}
            }
        }
        denied.map_or(Ok(()), Err)
    }

    fn check_source(&self, sent: &Variables<'_>) -> CheckResult {
        let forbidden = || deny(StatusCode::FORBIDDEN, "this address has no access");
        Some(self.access.sources.allows(sent.client.ip)?.then_some(()).ok_or_else(forbidden))
    }

    async fn check_password(&self, sent: &Variables<'_>) -> CheckResult {
        let (wanted, users) = self.access.basic.as_ref().zip(self.users.as_ref())?;
        Some(match users.admit(&sent.head.headers).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(unauthorized([&wanted.challenge])),
            Err(busy) => Err(busy),
        })
    }

    async fn ask_service(
        &self,
        proxy: &impl Subrequests,
        sent: &Variables<'_>,
        admitted: &mut Admitted,
    ) -> CheckResult {
        let (wanted, external) = self.access.external.as_ref().zip(self.external.as_ref())?;
        let describe = |headers: &mut HeaderMap| {
            remove_headers(headers, |name| {
                is_ambiguous(name) || admitted.is_about_certificate(name)
            });
            headers.extend(admitted.headers.clone());
        };
        let answer = match external.ask(wanted, proxy, sent, describe).await {
            Ok(answer) => answer,
            Err(why) => return Some(Err(service_failure(why))),
        };
        admitted.cookies.clone_from(&answer.cookies);
        Some(match answer.status {
            status if status.is_success() => {
                admitted.headers.extend(answer.for_pod.iter().cloned());
                Ok(())
            }
            StatusCode::UNAUTHORIZED => Err(unauthorized(&answer.challenges)),
            StatusCode::FORBIDDEN => Err(deny(answer.status, "the request is not authorized")),
            other => Err(service_failure(&format!("its status is {}", other.as_u16()))),
        })
    }
}

fn unusable_object() -> Denial {
    let why = "a Secret or ConfigMap for authentication is missing or invalid";
    fail(StatusCode::SERVICE_UNAVAILABLE, why, Cause::ObjectUnusable)
}

fn service_failure(why: &str) -> Denial {
    let text = "the authentication service failed";
    let mut denial = fail(StatusCode::INTERNAL_SERVER_ERROR, text, Cause::AuthenticationFailed);
    *denial.body_mut() = format!("{}: {why}\n", denial.body().trim_end());
    denial
}

impl Admitted {
    /// Returns whether this header must be removed from the client's request, even if its check was
    /// skipped.
    pub(crate) fn hides(&self, name: &HeaderName) -> bool {
        let mut of_service =
            self.access.external.iter().flat_map(|external| &external.response_headers);
        self.is_about_certificate(name) || of_service.any(|own| is_alike(name, own.as_str()))
    }

    fn is_about_certificate(&self, name: &HeaderName) -> bool {
        self.access.certificate.is_some()
            && CERTIFICATE_HEADERS.iter().any(|own| is_alike(name, own))
    }

    /// Adds the authentication service's cookies to a successful response, or to any response if
    /// `always_set_cookie` is set.
    pub(crate) fn finish(&mut self, status: StatusCode, headers: &mut HeaderMap) {
        let always =
            self.access.external.as_ref().is_some_and(|external| external.always_set_cookie);
        if always || Responses::is_successful(status) {
            headers.extend(self.cookies.drain(..).map(|cookie| (header::SET_COOKIE, cookie)));
        }
    }
}
