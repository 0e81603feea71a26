//! Sends copies of requests. No client waits for them, and they are dropped when they pile up.

use std::{pin::pin, sync::Arc, time::Duration};

use http::header;
use http_body::Body;
use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_routing::action::{Mirror, MirrorTarget, Settings};
use tokio::{sync::Semaphore, time::timeout};

use super::request::Filtered;
use crate::{
    backend::Backend,
    body::{BodyCopy, RequestBody},
    live_target::LiveTarget,
    named::{Names, Url},
    request::Outgoing,
    upstream::Upstream,
};

/// Copies under way for one rule, and for all.
const RULE_MAX: usize = 128;
static ALL: Semaphore = Semaphore::const_new(1_024);
const TIMEOUT: Duration = Duration::from_secs(60);

/// What the mirrors of a request need.
pub(crate) struct Mirrors<'a> {
    pub(crate) live: &'a LiveTarget,
    pub(crate) filtered: &'a Filtered<'a>,
    pub(crate) names: &'a Arc<Names>,
    pub(crate) tasks: &'a Tasks,
}

enum To {
    Service(kontiki_routing::BackendKey, Arc<Backend>),
    Url(Url),
}

impl Mirrors<'_> {
    /// `None` if the copy is dropped.
    pub(crate) fn start(
        &self,
        mirror: &Mirror,
        mut request: Outgoing,
        body: BodyCopy,
    ) -> Option<()> {
        let of_rule = self.live.mirrored.get_or_init(|| Arc::new(Semaphore::new(RULE_MAX)));
        let permits = (of_rule.clone().try_acquire_owned().ok()?, ALL.try_acquire().ok()?);
        let to = match &mirror.target {
            MirrorTarget::Backend(key) => To::Service(key.clone(), self.live.backend(key)?.clone()),
            MirrorTarget::Url(url) => {
                let url = Url::parse(&self.filtered.render(url).ok()?)?;
                request.set_host(url.authority.as_str())?;
                request.set_target(url.path.as_str())?;
                To::Url(url)
            }
        };
        if let Some(host) = &mirror.host {
            request.set_host(host.to_str().ok()?)?;
        }
        request.upgrade = None;
        if let Some(length) = request.head.headers.get_mut(header::CONTENT_LENGTH)
            && !mirror.with_body
        {
            *length = 0.into();
        }
        let (names, tasks) = (self.names.clone(), self.tasks.clone());
        self.tasks.spawn_infallible(TaskKind::logged("ingress mirror"), async move {
            let sending = Box::pin(timeout(TIMEOUT, send(to, &request, body, &names, &tasks)));
            tasks.shutdown().run_until_cancelled(sending).await;
            drop(permits);
        });
        Some(())
    }
}

async fn send(
    to: To,
    request: &Outgoing,
    body: BodyCopy,
    names: &Names,
    tasks: &Tasks,
) -> Option<()> {
    let body = RequestBody::stored(body.wait().await?);
    let backend = match to {
        To::Service(key, pods) => crate::live_target::locate(&key, &pods, names).await.ok()?,
        To::Url(url) => names.backend(&url.host, url.port, url.protocol).await.ok()?,
    };
    let upstream = Upstream { backend: &backend, settings: &Settings::default(), tasks };
    let response = upstream.forward(&request.request(), body).await.ok()?;
    // The connection can only be used again after the whole response.
    let mut body = pin!(response.into_body());
    while let Some(Ok(_)) = std::future::poll_fn(|cx| body.as_mut().poll_frame(cx)).await {}
    Some(())
}
