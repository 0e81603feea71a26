//! The audit log: one line per stage of a request, as the audit policy requires.
//!
//! ```text
//! request ──> first matching rule of the policy: level, omitted stages
//!    RequestReceived ──> [ResponseStarted, for streams] ──> ResponseComplete | Panic
//! ```
//!
//! Every line is an `audit.k8s.io/v1` Event as JSON. It is written before the request proceeds, so
//! the log contains every request that was answered. A [`webhook`] can get the same events.

mod event;
mod file;
mod metrics;
mod policy;
pub mod webhook;

use std::{
    borrow::Cow,
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
    path::PathBuf,
    sync::Arc,
};

use bytes::Bytes;
pub use file::Rotation;
use http::request::Parts;
use jiff::Timestamp;
use kontiki_api::user::UserInfo;
use kontiki_base::{tasks::Tasks, tls::peer::PeerAddress};
use kontiki_json::Value;
pub use policy::{Level, Policy, PolicyError, Stage};

use self::{
    metrics::METRICS,
    webhook::{Backend, OpenRequest, Receipt},
};
use crate::request_info::RequestInfo;

/// The configuration of the audit log.
#[derive(Clone, Debug)]
pub struct Options {
    pub policy: Policy,
    /// The file; `-` is standard output.
    pub path: Option<PathBuf>,
    /// When files are rotated and removed.
    pub rotation: Rotation,
    pub webhook: Option<webhook::Options>,
}

/// The audit log of one server.
pub struct Log {
    policy: Policy,
    file: Option<file::File>,
    webhook: Option<Backend>,
}

impl Log {
    pub fn open(options: Options, tasks: &Tasks) -> std::io::Result<Log> {
        let Options { policy, path, rotation, webhook } = options;
        for warning in &policy.warnings {
            tracing::warn!("--audit-policy-file: {warning}");
        }
        let file = path.map(|path| file::File::open(path, rotation)).transpose()?;
        Ok(Log { policy, file, webhook: webhook.map(|options| Backend::start(options, tasks)) })
    }

    fn write(&self, event: Value) -> Receipt {
        METRICS.events.inc();
        let text = event.to_string();
        if let Some(file) = &self.file
            && let Err(error) = file.write_line(&text, Timestamp::now())
        {
            metrics::lost("log", 1);
            tracing::error!("failed to write the audit log: {error}");
        }
        self.webhook.as_ref().map(|webhook| webhook.send(event, text)).unwrap_or_default()
    }
}

/// The data of a request that is logged.
pub struct Request<'a> {
    /// Method, URI, headers, and the address of the peer among the extensions.
    pub parts: &'a Parts,
    pub info: &'a RequestInfo,
    /// Its user, after any impersonation.
    pub user: &'a Arc<UserInfo>,
    /// When it was received.
    pub received: Timestamp,
    /// Whether a component in this process sent it.
    pub in_process: bool,
    /// Its annotations so far.
    pub annotations: BTreeMap<Cow<'static, str>, String>,
}

/// The audit state of one request.
pub struct Record {
    log: Arc<Log>,
    config: policy::RequestConfig,
    id: String,
    open: Option<OpenRequest>,
    /// The authenticated user, before any impersonation.
    user: Arc<UserInfo>,
    /// The verb that allowed a constrained impersonation.
    pub impersonation_constraint: Option<&'static str>,
    /// The request body, if the level includes it.
    pub request_object: Option<Bytes>,
    /// The fields of `objectRef` that were taken from the object in the request body.
    object_fields: Vec<(&'static str, String)>,
}

impl Record {
    /// Starts the record of an authenticated request; `None` if the policy does not log it.
    pub fn begin(log: &Arc<Log>, request: &Request<'_>) -> Option<Record> {
        // Components in this process are subject to the policy like all clients.
        let config = log.policy.evaluate(request.user, request.info);
        METRICS.levels.with_label_values(&[config.level.name()]).inc();
        if config.level == Level::None {
            return None;
        }
        let given = request.parts.headers.get("audit-id").and_then(|value| value.to_str().ok());
        let id = match given {
            Some(id) if !id.is_empty() && id.len() <= 64 => id.to_owned(),
            _ => uuid::Uuid::new_v4().to_string(),
        };
        let user = request.user.clone();
        let open = log.webhook.as_ref().map(Backend::open_request);
        Some(Record {
            log: log.clone(),
            config,
            id,
            open,
            user,
            impersonation_constraint: None,
            request_object: None,
            object_fields: Vec::new(),
        })
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    /// Records the identity of the object in the request body, because the URL of a create request
    /// does not name the object.
    pub fn note_object(&mut self, object: &Value) {
        let field = |key: &'static str| Some((key, object["metadata"][key].as_str()?.to_owned()));
        let keys = ["namespace", "name", "uid", "resourceVersion"];
        self.object_fields = keys.into_iter().filter_map(field).collect();
    }

    /// Whether the request body is logged.
    pub fn logs_request_body(&self) -> bool {
        self.config.level >= Level::Request
    }

    /// Whether the response body is logged.
    pub fn logs_response_body(&self) -> bool {
        self.config.level >= Level::RequestResponse
    }

    /// Logs a stage, unless the policy omits it.
    pub fn log_stage(
        &self,
        stage: Stage,
        request: &Request<'_>,
        response: Option<&ResponseInfo>,
    ) -> Receipt {
        if self.config.omits(stage) {
            return Receipt::default();
        }
        let receipt = self.log.write(event::build(self, stage, request, response));
        // The server's own components do not wait for the webhook, because the webhook may need
        // them in order to run.
        if request.in_process { Receipt::default() } else { receipt }
    }

    /// Logs `ResponseComplete` of a stream when the returned value is dropped.
    pub fn log_at_end(self, request: &Request<'_>, response: &ResponseInfo) -> Option<End> {
        if self.config.omits(Stage::ResponseComplete) {
            return None;
        }
        let event = event::build(&self, Stage::ResponseComplete, request, Some(response));
        Some(End { log: self.log, event, _open: self.open })
    }
}

/// The response to a request.
pub struct ResponseInfo {
    pub code: u16,
    /// The JSON body, unless it is streamed.
    pub body: Option<Bytes>,
}

/// Logs the end of a stream on drop.
pub struct End {
    log: Arc<Log>,
    event: Value,
    _open: Option<OpenRequest>,
}

impl Drop for End {
    fn drop(&mut self) {
        self.event["stageTimestamp"] = event::micro_time(Timestamp::now()).into();
        drop(self.log.write(self.event.take()));
    }
}

/// Returns the client addresses: those in `X-Forwarded-For` and `X-Real-Ip`, then the peer.
fn source_ips(request: &Request<'_>) -> Vec<String> {
    let header = |name: &str| request.parts.headers.get(name)?.to_str().ok();
    let forwarded = header("x-forwarded-for").unwrap_or_default().split(',');
    let mut addresses: Vec<IpAddr> =
        forwarded.filter_map(|text| text.trim().parse().ok()).collect();
    let real = header("x-real-ip").and_then(|text| text.parse::<IpAddr>().ok());
    let real = real.filter(|address| !addresses.contains(address));
    addresses.extend(real);
    let peer = if request.in_process {
        Some(IpAddr::from(Ipv6Addr::LOCALHOST))
    } else {
        request.parts.extensions.get::<PeerAddress>().map(|peer| peer.0.ip())
    };
    let peer = peer.filter(|address| addresses.last() != Some(address));
    addresses.extend(peer);
    addresses.iter().map(IpAddr::to_string).collect()
}
