//! Processes a request whose rule does more than forward it.
//!
//! ```text
//! rule's filters -> backend's filters -> access -> mirrors -> pod -> error page -> response filters
//! ```

use std::{iter, slice, sync::Arc};

use http::{HeaderMap, HeaderName, Method, Response, StatusCode, header};
use kontiki_routing::{
    BackendKey, ListenerId, Reach, Request,
    access::Access,
    action::{Balance, Destination, ErrorPages, Filter},
};
use tokio::time::{Instant, timeout_at};

use super::{Proxy, ProxyResult, destination, mirror::Mirrors, origin};
use crate::{
    access::{Admitted, Slot},
    backend::Backend,
    body::{BodyCopy, RequestBody},
    budget::Places,
    client_body::ClientBody,
    error_response::{CLOSED, ErrorResponse, FOREIGN_GUARD, MISDIRECTED, NO_POD},
    failure::Failure,
    filters::{balance, request::Filtered, response},
    forwarded::{is_ambiguous, remove_headers},
    live_target::{LiveTarget, locate},
    named,
    request::{Outgoing, PodRequest, without_port},
    upgrade,
    variables::Variables,
};

/// Picks the index of a request's share. The canary's index follows the indices of the backends.
pub(super) fn share(live: &LiveTarget, headers: &HeaderMap) -> Option<usize> {
    let action = &live.action;
    let stays = |to: &Destination| match to {
        Destination::Backend(key) => balance::has_session(&action.settings.balance, key, headers),
        _ => false,
    };
    if let Some(canary) = &action.canary
        && live.has_pods(&canary.backend)
        && !action.backends.iter().any(|backend| stays(&backend.to))
        && balance::wants_canary(canary, headers)
    {
        return Some(action.backends.len());
    }
    live.next_share()
}

pub(super) struct Pipeline<'a> {
    proxy: &'a Arc<Proxy>,
    live: &'a LiveTarget,
    sent: Variables<'a>,
    places: Option<&'a Arc<Places>>,
    to: Result<&'a BackendKey, ErrorResponse>,
    balance: &'a Balance,
    /// The rule's filters and the backend's filters.
    filters: [&'a [Filter]; 2],
    end: Option<Instant>,
    /// The other rules whose guards apply: those that nginx would choose, and the one that a
    /// widened rule has displaced.
    others: Vec<Arc<LiveTarget>>,
    /// The data that the gates have added, beginning with the rule's own gate if it has one. Empty
    /// unless every gate has admitted the request.
    admitted: Vec<Admitted>,
}

impl<'a> Pipeline<'a> {
    pub(super) fn new(
        proxy: &'a Arc<Proxy>,
        live: &'a LiveTarget,
        others: Vec<Arc<LiveTarget>>,
        share: Option<usize>,
        sent: Variables<'a>,
        places: Option<&'a Arc<Places>>,
    ) -> Pipeline<'a> {
        let action = &live.action;
        let (to, balance) = match &action.canary {
            Some(canary) if share == Some(action.backends.len()) => {
                (Ok(&canary.backend), &canary.balance)
            }
            _ => (destination(action, share), &action.settings.balance),
        };
        let backend = share.and_then(|share| action.backends.get(share));
        let filters = [&action.filters[..], backend.map_or(&[][..], |backend| &backend.filters)];
        let end = action.settings.request_timeout.map(|max| Instant::now() + max);
        Pipeline {
            proxy,
            live,
            sent,
            places,
            to,
            balance,
            filters,
            end,
            others,
            admitted: Vec::new(),
        }
    }

    /// Handles the request, including its timeout, error pages and response filters. Returns the
    /// response, and the slot that counts the request as in flight.
    pub(super) async fn run(mut self, body: RequestBody) -> (Response<ClientBody>, Option<Slot>) {
        let answer = match self.end {
            Some(end) => {
                timeout_at(end, self.answer(body)).await.unwrap_or(Err(Failure::Timeout.into()))
            }
            None => self.answer(body).await,
        };
        let mut response = answer.unwrap_or_else(|error| error.response().map(ClientBody::text));
        if let Some(pages) = &self.live.action.error_pages
            && pages.statuses.contains(&response.status().as_u16())
            && (pages.intercept || response.body().pod().is_none())
        {
            response = Box::pin(self.replace(response, pages)).await;
        }
        if let Some(admitted) = self.own_admission() {
            admitted.finish(response.status(), response.headers_mut());
        }
        for filter in self.filters.into_iter().flatten() {
            response::apply(filter, self.sent, response.status(), response.headers_mut());
        }
        (response, self.take_slot())
    }

    async fn answer(&mut self, mut body: RequestBody) -> ProxyResult {
        if self.others.iter().any(|guard| self.would_disclose_credentials(guard)) {
            return Err(FOREIGN_GUARD);
        }
        self.others.extend(self.find_displaced()?);
        // Filters must not give the pod a header that was hidden from an authentication service.
        let hides_untrusted = !self.sent.client.connection.is_trusted
            && self.restrictions().any(|access| access.external.is_some());
        let mut filtered = Filtered::new(Variables { hides_untrusted, ..self.sent });
        // The client's headers are removed before the filters run, because filters may set the same
        // names for the pod.
        self.hide_client_headers(&mut filtered.outgoing);
        self.hide_trailers(&mut body);
        for filters in self.filters {
            if let Some(response) = filtered.apply(filters)? {
                let is_return = filtered.has_returned;
                return Ok(if is_return { self.require_certificate(response) } else { response });
            }
        }
        body.check_size()?;
        if self.is_guarded()
            && let Some(refusal) = Box::pin(self.admit()).await?
        {
            return Ok(refusal);
        }
        self.mirror(&mut filtered, &mut body).await?;
        let mut key = self.to;
        if let Some(pages) = &self.live.action.error_pages
            && let Some(fallback) = &pages.backend
            && !key.is_ok_and(|key| self.live.has_pods(key))
        {
            self.describe(StatusCode::SERVICE_UNAVAILABLE, pages, &mut filtered.outgoing);
            key = Ok(fallback);
            self.balance = &Balance::LeastBusy;
        }
        let key = key?;
        if body.needs_length(self.sent.head, &self.live.action.settings) && !key.protocol.is_http2()
        {
            body = Box::pin(self.proxy.spool.store(body)).await?;
        }
        let receipt = body.receipt();
        let response = self.forward(key, &mut filtered, body).await?;
        if let Some(receipt) = receipt {
            receipt.check(response.status())?;
        }
        Ok(response)
    }

    fn find_displaced(&self) -> Result<Option<Arc<LiveTarget>>, ErrorResponse> {
        if !self.live.action.access.as_ref().is_some_and(|access| access.is_widened) {
            return Ok(None);
        }
        let connection = self.sent.client.connection;
        let listeners = &self.proxy.listeners;
        let request = Request::new(without_port(self.sent.host), self.sent.head).strict();
        let admits = |id: &ListenerId| listeners.admits(connection, id, request.host());
        let is_visible = |target: &LiveTarget| target.is_served_at(connection.local);
        let routes = self.proxy.routes.load();
        let found = routes.find_among(&request, Reach::AllHosts, admits, is_visible);
        let Some(found) = found? else { return Ok(None) };
        // A Gateway may restrict access in its TLS handshake.
        if listeners.is_misdirected(connection, request.host(), Some(found.listener)) {
            return Err(MISDIRECTED);
        }
        Ok((!std::ptr::eq(&**found.target, self.live)).then(|| found.target.clone()))
    }

    /// Checks access for the rule and for the other rules. Returns a response if the request is
    /// rejected.
    async fn admit(&mut self) -> Result<Option<Response<ClientBody>>, ErrorResponse> {
        for other in &self.others {
            if other.action.closed {
                return Err(CLOSED);
            }
            for filter in &other.action.filters {
                if matches!(filter, Filter::DirectResponse(_))
                    && let Some(answer) = Filtered::new(self.sent).apply(slice::from_ref(filter))?
                {
                    return Ok(Some(self.require_certificate(answer)));
                }
            }
        }
        let mut admitted = Vec::new();
        for rule in self.rules() {
            let Some(gate) = &rule.gate else { continue };
            match gate.admit(self.proxy, &self.sent).await {
                // A rule in another namespace must not even decide which headers are withheld from
                // this pod.
                Ok(_) if rule.namespace() != self.live.namespace() => {}
                Ok(additions) => admitted.push(additions),
                Err(refusal) => return Ok(Some(refusal.map(ClientBody::text))),
            }
        }
        self.admitted = admitted;
        Ok(None)
    }

    /// Replaces the answer of a snippet with a refusal if the client lacks a required certificate.
    fn require_certificate(&self, answer: Response<ClientBody>) -> Response<ClientBody> {
        let mut gates = self.rules().filter_map(|rule| rule.gate.as_ref());
        let refusal = gates.find_map(|gate| gate.check_certificate(&self.sent).err());
        refusal.map_or(answer, |refusal| refusal.map(ClientBody::text))
    }

    /// Whether a guard of another namespace would read the credentials that are meant for this rule.
    fn would_disclose_credentials(&self, guard: &LiveTarget) -> bool {
        let authenticates = |access: &Access| access.external.is_some() || access.basic.is_some();
        // The `return` of a snippet can put a cookie into a redirect.
        let answers = !guard.action.filters.is_empty();
        guard.namespace() != self.live.namespace()
            && (answers || guard.action.access.as_deref().is_some_and(authenticates))
    }

    fn is_guarded(&self) -> bool {
        self.live.gate.is_some() || !self.others.is_empty()
    }

    fn own_admission(&mut self) -> Option<&mut Admitted> {
        self.admitted.first_mut().filter(|_| self.live.gate.is_some())
    }

    fn rules(&self) -> impl Iterator<Item = &LiveTarget> + Send {
        iter::once(self.live).chain(self.others.iter().map(Arc::as_ref))
    }

    /// Returns the restrictions of the rule and of the other rules.
    fn restrictions(&self) -> impl Iterator<Item = &Access> {
        self.rules().filter_map(|rule| rule.action.access.as_deref())
    }

    /// Removes the password, and the ambiguous names that an authentication service is not shown.
    fn hide_client_headers(&self, request: &mut Outgoing) {
        for access in self.restrictions() {
            if access.basic.is_some() {
                request.head.headers.remove(header::AUTHORIZATION);
            }
            if access.external.is_some() {
                remove_headers(&mut request.head.headers, is_ambiguous);
            }
        }
    }

    /// Withholds the trailers that would bypass an authentication service or a header filter.
    fn hide_trailers(&self, body: &mut RequestBody) {
        let Some(trailers) = body.trailer_filter() else { return };
        trailers.hides_all = self.restrictions().any(|access| access.external.is_some());
        for filter in self.filters.into_iter().flatten() {
            match filter {
                Filter::RequestHeader(name, _) => trailers.hidden.push(name.clone()),
                Filter::RequestHeaders(changes) => {
                    let written = changes.set.iter().chain(&changes.add).map(|(name, _)| name);
                    trailers.hidden.extend(written.chain(&changes.remove).cloned());
                }
                _ => {}
            }
        }
    }

    async fn mirror(
        &self,
        filtered: &mut Filtered<'a>,
        body: &mut RequestBody,
    ) -> Result<(), ErrorResponse> {
        // Requests with the hop counter are not mirrored, because a mirror may lead back to its own
        // rule.
        if filtered.mirrors.is_empty() || self.sent.head.headers.contains_key(named::HOPS) {
            return Ok(());
        }

        for (mirror, mut request) in std::mem::take(&mut filtered.mirrors) {
            let copy = if mirror.with_body { body.copy().await? } else { Some(BodyCopy::empty()) };
            let Some(copy) = copy else { continue };
            self.hide(&mut request.head.headers);
            request.head.headers.insert(named::HOPS, named::next_hop(&self.sent.head.headers)?);
            Mirrors { live: self.live, filtered, proxy: self.proxy }.start(mirror, request, copy);
        }
        Ok(())
    }

    async fn forward(
        &mut self,
        key: &BackendKey,
        filtered: &mut Filtered<'a>,
        body: RequestBody,
    ) -> ProxyResult {
        let backend = self.prepare(key, &mut filtered.outgoing).await?;
        let upstream = self.proxy.upstream(&backend, &self.live.action.settings);
        let choice = balance::choice(self.balance, self.sent);
        let request = filtered.outgoing.request();
        let mut response = upstream.forward_by(choice, self.end, &request, body).await?;
        for filter in self.filters.into_iter().flatten() {
            response::translate(filter, self.sent, &filtered.groups, response.headers_mut());
        }
        if let Balance::Cookie(affinity) = self.balance {
            let pod = response.body().endpoint.0.id;
            let session = balance::session_key(affinity, choice, &backend, pod);
            if let Some(cookie) = balance::new_cookie(affinity, session, key, self.sent) {
                response.headers_mut().append(header::SET_COOKIE, cookie);
            }
        }
        Ok(upgrade::pass(self.sent.head, response, &upstream, self.places, || self.take_slot()))
    }

    /// Sets the headers that no filter may change, and finds the endpoints.
    async fn prepare(
        &self,
        key: &BackendKey,
        request: &mut Outgoing,
    ) -> Result<Arc<Backend>, ErrorResponse> {
        let headers = &mut request.head.headers;
        self.hide(headers);
        // Only the headers from this rule's own gate are added. Another rule may refuse a
        // request, but must not tell this pod who has sent it.
        if let Some(admitted) = self.admitted.first().filter(|_| self.live.gate.is_some()) {
            headers.extend(admitted.headers.clone());
        }
        if key.external.is_some() {
            headers.insert(named::HOPS, named::next_hop(&self.sent.head.headers)?);
        }
        locate(key, self.live.backend(key).ok_or(NO_POD)?, &self.proxy.names).await
    }

    /// Removes the headers that only access checks may set.
    fn hide(&self, headers: &mut HeaderMap) {
        let hides = |name: &HeaderName| self.admitted.iter().any(|admitted| admitted.hides(name));
        remove_headers(headers, hides);
    }

    fn take_slot(&mut self) -> Option<Slot> {
        self.own_admission()?.slot.take()
    }

    /// Replaces a response with an error page. The page's backend decides the status, as in
    /// ingress-nginx.
    async fn replace(&self, old: Response<ClientBody>, pages: &ErrorPages) -> Response<ClientBody> {
        let origin = origin(&old);
        let (old, _) = old.into_parts();
        let mut page = self.error_page(old.status, pages).await.unwrap_or_else(|| {
            ErrorResponse::new(old.status, "the request has failed")
                .response()
                .map(ClientBody::text)
        });
        page.extensions_mut().insert(origin);
        for challenge in old.headers.get_all(header::WWW_AUTHENTICATE) {
            page.headers_mut().append(header::WWW_AUTHENTICATE, challenge.clone());
        }
        page
    }

    async fn error_page(
        &self,
        status: StatusCode,
        pages: &ErrorPages,
    ) -> Option<Response<ClientBody>> {
        let Variables { head, host, client, .. } = self.sent;
        let mut request = Outgoing::new(&PodRequest::new(head, host, client));
        request.set_target("/")?;
        request.upgrade = None;
        self.hide_client_headers(&mut request);
        request.head.headers.remove(header::CONTENT_LENGTH);
        if self.is_guarded() && self.admitted.is_empty() {
            // A rejected client may have sent headers that backends treat as verified.
            let headers = &mut request.head.headers;
            let kept = ["accept", "accept-language", "x-forwarded-for", "x-request-id"];
            let kept = headers.iter().filter(|(name, _)| kept.contains(&name.as_str()));
            *headers = kept.map(|(name, value)| (name.clone(), value.clone())).collect();
        }
        if head.method != Method::HEAD {
            request.head.method = Method::GET;
        }
        self.describe(status, pages, &mut request);
        let backend = self.prepare(pages.backend.as_ref()?, &mut request).await.ok()?;
        let upstream = self.proxy.upstream(&backend, &self.live.action.settings);
        let page = upstream.forward(&request.request(), RequestBody::default()).await.ok()?;
        Some(page.map(ClientBody::proxied))
    }

    /// Adds the headers that tell the error page backend which request failed and with which
    /// status.
    fn describe(&self, status: StatusCode, pages: &ErrorPages, request: &mut Outgoing) {
        let headers = &mut request.head.headers;
        for (name, value) in [
            ("x-code", Some(status.as_u16().into())),
            ("x-format", self.sent.head.headers.get(header::ACCEPT).cloned()),
            ("x-original-uri", self.sent.target().as_bytes().try_into().ok()),
        ] {
            match value {
                Some(value) => headers.insert(name, value),
                None => headers.remove(name),
            };
        }
        for (name, value) in &pages.headers {
            headers.insert(name, value.clone());
        }
    }
}
