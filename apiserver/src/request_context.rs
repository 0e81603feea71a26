//! A request and what the stages of the pipeline have found out about it.

use std::{sync::Arc, time::Instant};

use bytes::{Bytes, BytesMut};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use http::request::Parts;
use http_body::Frame;
use http_body_util::{BodyExt, BodyStream, Empty, Full, StreamBody, combinators::UnsyncBoxBody};
use jiff::Timestamp;
use kontiki_access::{
    audit::{self, Record},
    flowcontrol,
    request_info::RequestInfo,
};
use kontiki_api::{Status, managed_fields, user::UserInfo};
use kontiki_base::{Fence, fence::PromptBookmarks, query::Query};
use kontiki_json::Value;
use parking_lot::Mutex;

use crate::{
    cache::Resource,
    metrics::InFlight,
    request_annotations::RequestAnnotations,
    response::BodyError,
    shared_seat::SharedSeat,
    storage::object_key,
    writer::{ManagedFieldsMode, Writer},
};

/// The largest body that is read, as upstream.
pub const BODY_BYTES_MAX: usize = 3 << 20;

/// A request's body, of whatever transport.
pub type RequestBody = UnsyncBoxBody<Bytes, BodyError>;

/// Where a request comes from.
#[derive(Clone, Debug)]
pub enum Source {
    /// A network connection.
    Network {
        /// The user of its client certificate, if it has one.
        certificate: Option<Arc<UserInfo>>,
    },
    /// A caller in this process, which needs no authentication.
    InProcess {
        /// The user that it acts as.
        user: Arc<UserInfo>,
    },
}

/// Marks a request that was translated from another protocol.
#[derive(Clone, Copy, Debug)]
pub struct ThroughGateway;

/// A request in the pipeline.
pub struct RequestContext {
    /// Method, URI, headers and extensions.
    pub parts: Parts,
    /// The body until it is read. In a `Mutex` because bodies are not `Sync` and requests must be.
    body: Mutex<Option<RequestBody>>,
    /// Where it comes from.
    pub source: Source,
    /// Arrival on the monotonic clock, for durations.
    pub started: Instant,
    /// Arrival on the system clock, for timestamps.
    pub now: Timestamp,
    pub query: Query,
    /// Verb, resource and name, parsed from method and path.
    pub info: RequestInfo,
    /// The user: authenticated, then possibly impersonated.
    pub user: Arc<UserInfo>,
    /// Whether an earlier stage has found that the user may do this, with no wait since.
    pub is_allowed: bool,
    /// The resource of the request; set by the `route` stage.
    pub resource: Option<Arc<Resource>>,
    /// For the `Warning` header.
    pub warnings: Vec<String>,
    /// Warnings and audit annotations; shared with the [`Writer`].
    pub annotations: Arc<RequestAnnotations>,
    /// The audit event, if the policy wants one.
    pub audit: Option<Record>,
    /// The FlowSchema that matches the request.
    pub schema: Option<Arc<flowcontrol::FlowSchema>>,
    /// The seats or the in-flight permit that the request holds.
    pub seat: SharedSeat,
    /// Counts the request in `apiserver_current_inflight_requests`.
    pub in_flight: Option<InFlight>,
}

impl RequestContext {
    /// A request before its first stage.
    pub fn new(parts: Parts, body: RequestBody, source: Source) -> RequestContext {
        RequestContext {
            parts,
            body: Mutex::new(Some(body)),
            source,
            started: Instant::now(),
            now: Timestamp::now(),
            query: Query::default(),
            info: RequestInfo::default(),
            user: Arc::new(UserInfo::anonymous()),
            is_allowed: false,
            resource: None,
            warnings: Vec::new(),
            annotations: Arc::default(),
            audit: None,
            schema: None,
            seat: SharedSeat::default(),
            in_flight: None,
        }
    }

    /// Reads the body, once.
    pub fn read_body(&mut self) -> BoxFuture<'static, Result<Bytes, Status>> {
        let body = self.body.get_mut().take();
        let wanted = self.audit.as_ref().is_some_and(Record::logs_request_body);
        let keep = wanted.then(|| self.annotations.clone());
        let seat = self.seat.clone();
        let reading = async move {
            let Some(mut body) = body else { return Ok(Bytes::new()) };
            let mut whole = BytesMut::new();
            while let Some(frame) = body.frame().await {
                let frame = frame.map_err(|error| unreadable(&error))?;
                let Ok(data) = frame.into_data() else { continue };
                if whole.len() + data.len() > BODY_BYTES_MAX {
                    let limit = format!("limit is {BODY_BYTES_MAX}");
                    return Err(Status::request_entity_too_large(&limit));
                }
                whole.extend_from_slice(&data);
            }
            let whole = whole.freeze();
            if let Some(notes) = keep {
                notes.keep_request(&whole);
            }
            Ok(whole)
        };
        async move { seat.outside_backlog(reading).await }.boxed()
    }

    /// Receives a body of at most `bytes_max`, and keeps it for its reader. Returns nothing for a
    /// larger one.
    pub(crate) async fn peek_body(&mut self, bytes_max: u64) -> Result<Bytes, Status> {
        let mut rest = self.take_body();
        let mut received = BytesMut::new();
        while http_body::Body::size_hint(&rest).lower().saturating_add(received.len() as u64)
            <= bytes_max
        {
            let Some(frame) = rest.frame().await else {
                let whole = received.freeze();
                let body = Full::new(whole.clone()).map_err(|never| match never {});
                *self.body.get_mut() = Some(body.boxed_unsync());
                return Ok(whole);
            };
            let frame = frame.map_err(|error| unreadable(&error))?;
            received.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
        let start = stream::iter([Ok(Frame::data(received.freeze()))]);
        let body = StreamBody::new(start.chain(BodyStream::new(rest)));
        *self.body.get_mut() = Some(body.boxed_unsync());
        Ok(Bytes::new())
    }

    /// The unread body, to be forwarded; empty if it was taken before.
    pub fn take_body(&mut self) -> RequestBody {
        let taken = self.body.get_mut().take();
        taken.unwrap_or_else(|| Empty::new().map_err(|never| match never {}).boxed_unsync())
    }

    /// On whose behalf this request writes.
    pub fn writer(&self, dry_run: bool) -> Writer {
        Writer {
            user: self.user.clone(),
            is_component: matches!(self.source, Source::InProcess { .. })
                || self.user.node_name().is_some(),
            now: self.now,
            fence: self.fence(),
            dry_run,
            annotations: self.annotations.clone(),
            options: Arc::new(self.write_options()),
            seat: self.seat.clone(),
            manager: self.field_manager().into(),
            managed_fields: ManagedFieldsMode::Update,
            conversions: Arc::default(),
        }
    }

    /// `fieldManager` and `fieldValidation` if the client sent them.
    fn write_options(&self) -> Value {
        let given = ["fieldManager", "fieldValidation"].into_iter().filter_map(|name| {
            let value = self.query.non_empty(name)?;
            Some((name.to_owned(), Value::from(value)))
        });
        Value::Object(given.collect())
    }

    /// The field manager of this request: `fieldManager`, or what the user agent begins with. A
    /// caller in this process that sends neither goes by its user name.
    pub fn field_manager(&self) -> String {
        if let Some(named) = self.query.non_empty("fieldManager") {
            return named.to_owned();
        }
        let agent = self.header(http::header::USER_AGENT);
        match &self.source {
            Source::InProcess { user } if agent.is_empty() => {
                user.name.strip_prefix("system:").unwrap_or(&user.name).to_owned()
            }
            _ => managed_fields::manager_of_user_agent(agent),
        }
    }

    /// The leadership that the caller acts under. Only callers in this process can set it.
    pub fn fence(&self) -> Option<Fence> {
        match self.source {
            Source::InProcess { .. } => self.parts.extensions.get::<Fence>().copied(),
            Source::Network { .. } => None,
        }
    }

    /// Whether the caller is an in-process controller. Controllers use only the metadata of custom
    /// resources, which is the same in all versions. So their requests skip conversion, and keep
    /// working while a conversion webhook is down.
    pub fn is_controller(&self) -> bool {
        const NAME: &str = "system:kube-controller-manager";
        self.info.subresource.is_empty()
            && matches!(&self.source, Source::InProcess { user } if user.name == NAME)
    }

    /// Returns the resource to write. Controllers get the version that the target object is stored
    /// in.
    pub fn resource_to_write(&self) -> Result<Arc<Resource>, Status> {
        let resource = self.resource()?;
        if resource.converted.is_some() && self.is_controller() {
            let key = object_key(resource.scope(&self.info.namespace), &self.info.name);
            let object = resource.cache.get(&key);
            if let Some(stored) = object.and_then(|object| resource.as_stored(&object)) {
                return Ok(Arc::new(stored));
            }
        }
        Ok(resource.clone())
    }

    /// Returns the caller's channel for requesting immediate bookmarks. Only in-process informers
    /// have one.
    pub fn prompt_bookmarks(&self) -> Option<PromptBookmarks> {
        match self.source {
            Source::InProcess { .. } => self.parts.extensions.get().cloned(),
            Source::Network { .. } => None,
        }
    }

    /// Returns whether responses must repeat the type in each list item and the columns in each
    /// table event, which Kubernetes does not do. The CLI of early releases, which sends no user
    /// agent, relies on this. So do gRPC clients.
    pub fn expects_repetition(&self) -> bool {
        self.header(http::header::USER_AGENT).is_empty()
            || self.parts.extensions.get::<ThroughGateway>().is_some()
    }

    /// A header as text; empty if absent or not text.
    pub fn header(&self, name: http::header::HeaderName) -> &str {
        self.parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// The request as the audit log shows it.
    pub fn audit_info(&self) -> audit::Request<'_> {
        audit::Request {
            parts: &self.parts,
            info: &self.info,
            user: &self.user,
            received: self.now,
            in_process: matches!(self.source, Source::InProcess { .. }),
            annotations: self.annotations.annotations(),
        }
    }

    /// The resource; an error before the `route` stage.
    pub fn resource(&self) -> Result<&Arc<Resource>, Status> {
        self.resource.as_ref().ok_or_else(Status::no_such_resource)
    }
}

fn unreadable(error: &BodyError) -> Status {
    Status::bad_request(format!("cannot read the body: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_body_of_unknown_length_is_whole_after_a_peek() {
        for (bytes_max, peeked) in [(6, "abcdef"), (5, ""), (1, "")] {
            let frames = ["ab", "cd", "ef"].map(|text| Ok(Frame::data(Bytes::from(text))));
            let body = StreamBody::new(stream::iter(frames)).boxed_unsync();
            let parts = http::Request::new(()).into_parts().0;
            let mut context =
                RequestContext::new(parts, body, Source::Network { certificate: None });
            assert_eq!(context.peek_body(bytes_max).await.unwrap(), peeked);
            assert_eq!(context.read_body().await.unwrap(), "abcdef");
        }
    }
}
