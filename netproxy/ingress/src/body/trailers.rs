//! Filters the trailers of a request, because some servers treat trailers as headers.

use bytes::Bytes;
use http::HeaderName;
use http_body::Frame;

use crate::forwarded::{is_alike, may_be_trailer, remove_headers};

/// The trailers that a route withholds from its pods, in addition to those that no pod gets.
#[derive(Default)]
pub(crate) struct TrailerFilter {
    pub(crate) hides_all: bool,
    pub(crate) hidden: Vec<HeaderName>,
}

impl TrailerFilter {
    /// Returns the frame for the pod. Returns `None`, which ends the body, if no trailer is left.
    pub(super) fn apply(&self, mut frame: Frame<Bytes>) -> Option<Frame<Bytes>> {
        let Some(trailers) = frame.trailers_mut() else { return Some(frame) };
        remove_headers(trailers, |name| self.hides(name));
        (!trailers.is_empty()).then_some(frame)
    }

    fn hides(&self, name: &HeaderName) -> bool {
        self.hides_all
            || !may_be_trailer(name)
            || self.hidden.iter().any(|hidden| is_alike(name, hidden.as_str()))
    }
}
