//! Decides from the work that nodes report in their heartbeats which of them are impaired.

use std::{collections::BTreeSet, time::Duration};

use crate::{Impairment, probe::milliseconds, wire::WorkStatus};

/// How long a container runtime may be silent, as in Kubernetes.
const RUNTIME_SILENCE_MAX: Duration = Duration::from_secs(30);

/// What one server knows of a node's work.
#[derive(Default)]
pub(super) struct NodeWork {
    status: Option<WorkStatus>,
}

impl NodeWork {
    pub(super) fn record(&mut self, status: Option<WorkStatus>) {
        self.status = status;
    }

    pub(super) fn impairments(&self) -> BTreeSet<Impairment> {
        let status = self.status.unwrap_or_default();
        let is_silent = status.runtime_silent_ms >= milliseconds(RUNTIME_SILENCE_MAX);
        let found = [
            status.has_unreported_pods.then_some(Impairment::UnreportedPods),
            is_silent.then_some(Impairment::SilentRuntime),
        ];
        found.into_iter().flatten().collect()
    }
}
