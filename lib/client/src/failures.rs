//! Why no server has answered a request.

use std::{error::Error, io, iter};

use kontiki_base::errors::error_chain;

#[derive(Debug, Default, thiserror::Error)]
#[error("{}", reasons.join("; "))]
pub(crate) struct Failures {
    reasons: Vec<String>,
    pub(crate) invalid_certificate: bool,
}

impl Failures {
    pub(crate) fn add(&mut self, server: &str, reason: &str) {
        self.reasons.push(format!("{server}: {reason}"));
    }

    pub(crate) fn add_error(&mut self, server: &str, error: &(dyn Error + 'static)) {
        self.add(server, &error_chain(error));
        self.invalid_certificate |= causes(error).any(|cause| {
            matches!(cause.downcast_ref(), Some(rustls::Error::InvalidCertificate(_)))
        });
    }
}

/// An error and its sources. `source` alone would skip the error that an `io::Error` wraps.
pub(crate) fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    iter::successors(Some(error), |&error| {
        match error.downcast_ref().and_then(io::Error::get_ref) {
            Some(inner) => Some(inner as &dyn Error),
            None => error.source(),
        }
    })
}
