//! Bodies of responses to clients.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};

use crate::{access_log::Record, upstream::ResponseBody};

/// The body of a response to a client. When it ends, the request is counted and logged.
pub(crate) struct ClientBody {
    kind: Kind,
    record: Option<Record>,
}

enum Kind {
    Text(Bytes),
    Proxied(ResponseBody),
}

impl ClientBody {
    /// A text of our own.
    pub(crate) fn text(text: impl Into<Bytes>) -> ClientBody {
        ClientBody { kind: Kind::Text(text.into()), record: None }
    }

    /// The body of a pod's response.
    pub(crate) fn proxied(body: ResponseBody) -> ClientBody {
        ClientBody { kind: Kind::Proxied(body), record: None }
    }

    /// Whether no pod has sent it.
    pub(crate) fn is_own(&self) -> bool {
        matches!(self.kind, Kind::Text(_))
    }

    /// Adds the record that is written when the body has ended.
    pub(crate) fn record(&mut self, record: Record) {
        self.record = Some(record);
    }
}

impl Body for ClientBody {
    type Data = Bytes;
    type Error = <ResponseBody as Body>::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = &mut *self;
        let frame = match &mut this.kind {
            Kind::Text(text) if text.is_empty() => Poll::Ready(None),
            Kind::Text(text) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(text))))),
            Kind::Proxied(body) => Pin::new(body).poll_frame(cx),
        };
        if let Poll::Ready(Some(Ok(frame))) = &frame
            && let (Some(record), Some(data)) = (&mut this.record, frame.data_ref())
        {
            record.bytes += data.len() as u64;
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        match &self.kind {
            Kind::Text(text) => text.is_empty(),
            Kind::Proxied(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.kind {
            Kind::Text(text) => SizeHint::with_exact(text.len() as u64),
            Kind::Proxied(body) => body.size_hint(),
        }
    }
}
