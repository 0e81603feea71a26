//! An upload that has outgrown its buffer, and reaches the pod without a length.
//!
//! Many applications, such as registries, need none. One that takes the upload for empty answers
//! without reading it, which the [`Receipt`] shows.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::StatusCode;
use http_body::{Body, Frame};

use super::{NextFrame, RequestBody, Spooled};
use crate::error_response::{ErrorResponse, NO_SPACE};

/// The parts of the upload, in their order.
pub(super) struct Overflow {
    file: Option<Spooled>,
    unwritten: Option<Bytes>,
    rest: RequestBody,
    pub(super) receipt: Receipt,
}

/// Tells whether the pod has taken an upload to its end.
#[derive(Clone, Default)]
pub(crate) struct Receipt(Arc<AtomicBool>);

impl Receipt {
    /// Fails if the status of the pod's response claims success for an upload that it has not read.
    pub(crate) fn check(&self, status: StatusCode) -> Result<(), ErrorResponse> {
        let is_refusal = status.is_client_error() || status.is_server_error();
        if is_refusal || self.0.load(Relaxed) { Ok(()) } else { Err(NO_SPACE) }
    }
}

impl Overflow {
    pub(super) fn new(file: Spooled, unwritten: Bytes, rest: RequestBody) -> Overflow {
        Overflow { file: Some(file), unwritten: Some(unwritten), rest, receipt: Receipt::default() }
    }

    pub(super) fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<NextFrame> {
        if let Some(file) = &mut self.file
            && let Some(frame) = ready!(file.poll_frame(cx))
        {
            return Poll::Ready(Some(frame));
        }
        self.file = None;
        if let Some(bytes) = self.unwritten.take() {
            return Poll::Ready(Some(Ok(Frame::data(bytes))));
        }
        let frame = ready!(Pin::new(&mut self.rest).poll_frame(cx));
        if frame.as_ref().is_none_or(|frame| frame.as_ref().is_ok_and(Frame::is_trailers)) {
            self.receipt.0.store(true, Relaxed);
        }
        Poll::Ready(frame)
    }
}
