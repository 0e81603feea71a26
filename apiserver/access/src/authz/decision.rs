//! What authorizers answer.

use kontiki_api::Status;
use serde::Deserialize;

use super::attributes::Attributes;

/// In a file it is a `failurePolicy`, which cannot allow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum Verdict {
    /// Later authorizers are not asked.
    Deny,
    /// The request is refused, unless a later authorizer allows it.
    #[default]
    NoOpinion,
    #[serde(skip)]
    Allow,
}

#[derive(Clone, Debug, Default)]
pub struct Decision {
    pub verdict: Verdict,
    /// For the audit log and the client; it may be empty.
    pub reason: String,
    /// Why a webhook has not decided.
    pub error: Option<String>,
}

impl Decision {
    pub fn is_allowed(&self) -> bool {
        self.verdict == Verdict::Allow
    }

    /// The response to a request that is not allowed. A failure is a 500, which clients repeat.
    pub fn require(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        if self.is_allowed() {
            return Ok(());
        }
        if let Some(error) = &self.error {
            return Err(Status::internal_error(error));
        }
        let separator = if self.reason.is_empty() { "" } else { ": " };
        let why = format!("{}{separator}{}", attributes.forbidden_message(), self.reason);
        Err(Status::forbidden(attributes.group, attributes.resource, attributes.name, &why))
    }

    /// Adds what a further authorizer without an opinion has said.
    pub(super) fn add(&mut self, other: Decision) {
        if !self.reason.is_empty() && !other.reason.is_empty() {
            self.reason.push('\n');
        }
        self.reason.push_str(&other.reason);
        self.error = self.error.take().or(other.error);
    }
}
