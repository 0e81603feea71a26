//! The target of a rule while it is served.

use std::sync::Arc;

use crate::{backend::Backend, metrics::Requests, plan::Target};

/// A target with what its requests need.
pub(crate) struct LiveTarget {
    pub(crate) target: Target,
    pub(crate) backend: Option<Arc<Backend>>,
    pub(crate) metrics: Arc<Requests>,
}
