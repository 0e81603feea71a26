//! Bodies of requests, with limits for their size and for how long nothing arrives.

mod copy;
mod overflow;
mod room;
mod spool;
mod trailers;

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::{Version, header::CONTENT_TYPE, request::Parts};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use kontiki_routing::action::Settings;

pub(crate) use self::{copy::BodyCopy, spool::Spool};
use self::{
    copy::{Buffer, Recorder},
    overflow::{Overflow, Receipt},
    spool::Spooled,
    trailers::TrailerFilter,
};
use crate::{
    budget::{Owner, Upload},
    deadline::Deadline,
    failure::Failure,
    request::is_grpc,
};

/// The idle timeout of a request body, unless the Ingress sets a longer read timeout.
const STALLED_MAX: Duration = Duration::from_secs(60);
/// The longest stall allowed for HTTP/1. A gRPC stream may be idle for as long as its route allows.
const HTTP1_STALLED_MAX: Duration = Duration::from_hours(1);

/// The next part of a body.
pub(crate) type NextFrame = Option<Result<Frame<Bytes>, Failure>>;

/// The body of a request on its way to a pod. The default is empty.
#[derive(Default)]
pub(crate) struct RequestBody(Option<Box<Source>>);

enum Source {
    Client(Limited),
    Stored(Bytes),
    File(Spooled),
    Overflow(Overflow),
}

struct Limited {
    incoming: Incoming,
    version: Version,
    allowed: u64,
    stalled_max: Duration,
    deadline: Deadline,
    progress: Option<Arc<AtomicBool>>,
    recorder: Option<Recorder>,
    trailers: TrailerFilter,
    upload: Option<Upload>,
}

impl RequestBody {
    /// A client's body.
    pub(crate) fn new(
        incoming: Incoming,
        version: Version,
        settings: &Settings,
        upload: Option<Upload>,
    ) -> RequestBody {
        let longest = if version == Version::HTTP_2 { Duration::MAX } else { HTTP1_STALLED_MAX };
        RequestBody((!incoming.is_end_stream()).then(|| {
            Box::new(Source::Client(Limited {
                incoming,
                version,
                allowed: settings.body_max.unwrap_or(u64::MAX),
                stalled_max: settings.read_timeout.clamp(STALLED_MAX, longest),
                deadline: Deadline::default(),
                progress: None,
                recorder: None,
                trailers: TrailerFilter::default(),
                upload,
            }))
        }))
    }

    fn owner(&self) -> Option<Owner> {
        let Source::Client(body) = self.0.as_deref()? else { return None };
        body.upload.as_ref()?.places.seat.owner()
    }

    /// A flag that is set whenever a part arrives; `None` if there is no body.
    pub(crate) fn progress(&mut self) -> Option<Arc<AtomicBool>> {
        let Source::Client(body) = self.0.as_deref_mut()? else { return None };
        Some(body.progress.get_or_insert_default().clone())
    }

    /// Returns the filter for the client's trailers, or `None` if there is no body.
    pub(crate) fn trailer_filter(&mut self) -> Option<&mut TrailerFilter> {
        let Source::Client(body) = self.0.as_deref_mut()? else { return None };
        Some(&mut body.trailers)
    }

    /// Rejects a body without reading it if its declared length exceeds the limit.
    pub(crate) fn check_size(&self) -> Result<(), Failure> {
        match self.0.as_deref() {
            Some(Source::Client(body)) if body.incoming.size_hint().lower() > body.allowed => {
                Err(Failure::RequestTooLarge)
            }
            _ => Ok(()),
        }
    }

    /// Whether the body has to be read in full before it goes to a pod with HTTP/1. A call of gRPC
    /// may wait for a response before it ends.
    pub(crate) fn needs_length(&self, head: &Parts, settings: &Settings) -> bool {
        settings.buffers_requests
            && self.size_hint().exact().is_none()
            && !head.headers.get(CONTENT_TYPE).is_some_and(is_grpc)
    }

    /// `None` unless the body should have got a length, and had no room.
    pub(crate) fn receipt(&self) -> Option<Receipt> {
        let Source::Overflow(body) = self.0.as_deref()? else { return None };
        Some(body.receipt.clone())
    }

    pub(crate) fn stored(bytes: Bytes) -> RequestBody {
        RequestBody((!bytes.is_empty()).then(|| Box::new(Source::Stored(bytes))))
    }

    /// Returns a copy of an unread body, or `None` if the copy does not fit. A body of known length
    /// is read now. Other bodies are copied while they stream, because the client may wait for the
    /// response before ending them.
    pub(crate) async fn copy(&mut self) -> Result<Option<BodyCopy>, Failure> {
        let body = match self.0.as_deref_mut() {
            None => return Ok(Some(BodyCopy::empty())),
            Some(Source::Stored(bytes)) => return Ok(Some(BodyCopy::Whole(bytes.clone()))),
            Some(Source::File(_) | Source::Overflow(_)) => return Ok(None),
            Some(Source::Client(body)) => body,
        };
        let Some(length) = body.incoming.size_hint().exact() else {
            return Ok(Some(body.recorder.get_or_insert_default().copy()));
        };
        let mut buffer = Buffer::default();
        if usize::try_from(length).ok().and_then(|length| buffer.reserve(length)).is_none() {
            return Ok(None);
        }
        while let Some(frame) = std::future::poll_fn(|cx| Pin::new(&mut *self).poll_frame(cx)).await
        {
            buffer.bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
        let bytes = Bytes::from_owner(buffer);
        *self = RequestBody::stored(bytes.clone());
        Ok(Some(BodyCopy::Whole(bytes)))
    }
}

impl Limited {
    /// Adds a frame to the copy. A body with trailers is not copied, because the copy would lack
    /// the trailers.
    fn record(&mut self, frame: &NextFrame) -> Option<()> {
        let mut recorder = self.recorder.take()?;
        if let Some(frame) = frame {
            recorder = recorder.add(frame.as_ref().ok()?.data_ref()?)?;
        }
        if frame.is_none() || self.incoming.is_end_stream() {
            recorder.finish();
        } else {
            self.recorder = Some(recorder);
        }
        Some(())
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Failure;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        let body = match self.0.as_deref_mut() {
            None => return Poll::Ready(None),
            Some(Source::Client(body)) => body,
            Some(Source::File(file)) => return file.poll_frame(cx),
            Some(Source::Overflow(overflow)) => return overflow.poll_frame(cx),
            Some(Source::Stored(bytes)) => {
                let frame = Frame::data(std::mem::take(bytes));
                self.0 = None;
                return Poll::Ready(Some(Ok(frame)));
            }
        };
        let Poll::Ready(frame) = Pin::new(&mut body.incoming).poll_frame(cx) else {
            if let Some(upload) = &mut body.upload {
                upload.note_empty();
            }
            let expired = body.deadline.poll(cx, body.stalled_max);
            return expired.map(|()| Some(Err(Failure::RequestTimeout)));
        };
        // A stream without its end is incomplete, even if it was reset with `NO_ERROR`.
        if frame.is_none() && body.version == Version::HTTP_2 && !body.incoming.is_end_stream() {
            return Poll::Ready(Some(Err(Failure::RequestIncomplete)));
        }
        body.deadline.renew();
        if let Some(progress) = &body.progress {
            progress.store(true, Relaxed);
        }
        let frame = frame.map(|frame| {
            let frame = frame.map_err(|_| Failure::RequestIncomplete)?;
            let length = frame.data_ref().map_or(0, Bytes::len);
            if let Some(upload) = body.upload.as_mut().filter(|_| !body.incoming.is_end_stream()) {
                upload.note_frame(length);
            }
            body.allowed =
                body.allowed.checked_sub(length as u64).ok_or(Failure::RequestTooLarge)?;
            Ok(body.trailers.apply(frame))
        });
        let frame = frame.and_then(Result::transpose);
        body.record(&frame);
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match self.0.as_deref() {
            None => true,
            Some(Source::Client(body)) => body.incoming.is_end_stream(),
            Some(Source::Stored(_) | Source::Overflow(_)) => false,
            Some(Source::File(file)) => file.length == 0,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self.0.as_deref() {
            None => SizeHint::with_exact(0),
            Some(Source::Client(body)) => body.incoming.size_hint(),
            Some(Source::Stored(bytes)) => SizeHint::with_exact(bytes.len() as u64),
            Some(Source::File(file)) => SizeHint::with_exact(file.length),
            Some(Source::Overflow(_)) => SizeHint::default(),
        }
    }
}
