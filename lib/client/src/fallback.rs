//! Lets the agent inside a server use the other servers while its own server cannot serve.
//!
//! Watches inside a process stay open without a quorum, and simply get no more changes. They are
//! ended here, so that their callers open them again at another server.

use futures::{StreamExt, stream};
use http::{Request, Response};
use http_body_util::{BodyStream, StreamBody};
use tokio::sync::watch;
use tower::BoxError;

use crate::{Body, Client, ServerList};

/// The other servers, and when to use them.
#[derive(Clone)]
pub struct Fallback {
    /// The client of `servers`.
    pub client: Client,
    pub servers: ServerList,
    /// Whether the server of this process is cut off from a quorum.
    pub is_isolated: watch::Receiver<bool>,
}

#[derive(Debug, thiserror::Error)]
#[error("the server of this process reaches no quorum")]
struct Isolated;

impl Client {
    /// Returns a client that uses `fallback` while it is needed. Streams that were opened there stay
    /// until they end by themselves.
    pub fn with_fallback(&self, fallback: Fallback) -> Client {
        let own = self.clone();
        Client::new(tower::service_fn(move |request| fallback.clone().send(own.clone(), request)))
    }
}

impl Fallback {
    async fn send(self, own: Client, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        if self.is_needed() {
            return self.client.send_request(request).await;
        }
        // An interrupted write may have been applied, so only its caller can decide to repeat it.
        let response = tokio::select! { biased;
            response = own.send_request(request) => response?,
            () = self.until_needed() => return Err(Isolated.into()),
        };
        Ok(response.map(|body| self.interrupt_when_needed(body)))
    }

    fn is_needed(&self) -> bool {
        *self.is_isolated.borrow() && !self.servers.servers().is_empty()
    }

    async fn until_needed(&self) {
        let mut is_isolated = self.is_isolated.clone();
        while !self.is_needed() {
            if is_isolated.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns a body that fails when the fallback is needed. An ordinary end would pass a part of
    /// the response for the whole.
    fn interrupt_when_needed(self, body: Body) -> Body {
        let start = (BodyStream::new(body), self);
        let frames = stream::try_unfold(start, |(mut frames, fallback)| async move {
            let frame = tokio::select! { biased;
                frame = frames.next() => frame.transpose()?,
                () = fallback.until_needed() => return Err(BoxError::from(Isolated)),
            };
            Ok(frame.map(|frame| (frame, (frames, fallback))))
        });
        Body::new(StreamBody::new(frames))
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bytes::Bytes;
    use futures::FutureExt;
    use http::Method;
    use http_body::Frame;
    use http_body_util::BodyExt;

    use super::*;
    use crate::Error;

    /// A server that answers with its name. It keeps `/watch` open, and never answers `/stuck`.
    fn server(name: &'static str) -> Client {
        Client::new(tower::service_fn(move |request: Request<Body>| async move {
            let silence = stream::pending::<Result<Frame<Bytes>, Infallible>>();
            let path = request.uri().path().to_owned();
            let body = match path.as_str() {
                "/watch" => Body::new(StreamBody::new(silence)),
                "/stuck" => std::future::pending().await,
                _ => Body::from(name.as_bytes().to_vec()),
            };
            Ok::<_, Infallible>(Response::new(body))
        }))
    }

    fn client_with(others: Vec<String>) -> (Client, watch::Sender<bool>) {
        let (isolation, is_isolated) = watch::channel(false);
        let servers = ServerList::new(others);
        let fallback = Fallback { client: server("other"), servers, is_isolated };
        (server("own").with_fallback(fallback), isolation)
    }

    async fn answer(client: &Client) -> Bytes {
        client.call(Method::GET, "/name", None).await.unwrap().body
    }

    #[tokio::test]
    async fn requests_and_watches_leave_an_isolated_server_and_return() {
        let (client, isolation) = client_with(vec!["other:6443".to_owned()]);
        assert_eq!(answer(&client).await, "own");
        let mut watch = client.stream("/watch").await.unwrap();
        let mut write = Box::pin(client.call(Method::POST, "/stuck", None));
        assert!(watch.frame().now_or_never().is_none());
        assert!(write.as_mut().now_or_never().is_none());

        isolation.send_replace(true);
        assert!(matches!(watch.frame().await, Some(Err(_))));
        assert!(matches!(write.await, Err(Error::Transport { outcome_unknown: true, .. })));
        assert_eq!(answer(&client).await, "other");

        isolation.send_replace(false);
        assert_eq!(answer(&client).await, "own");
    }

    #[tokio::test]
    async fn the_only_server_keeps_its_agent() {
        let (client, isolation) = client_with(Vec::new());
        let mut watch = client.stream("/watch").await.unwrap();
        isolation.send_replace(true);
        assert!(watch.frame().now_or_never().is_none());
        assert_eq!(answer(&client).await, "own");
    }
}
