//! Why a request conflicts with what is stored.

/// The cause of a 409, and of a 422 for a value that is in use: the `reason` label of the API
/// server's metric. It is not sent to clients; several causes share one message upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConflictReason {
    /// An object of that name exists.
    AlreadyExists,
    /// Another object has the requested address or port.
    AlreadyAllocated,
    /// Server-side apply would change fields that another manager owns.
    ApplyConflict,
    /// The caller acted under a leadership that has ended.
    LeadershipLost,
    /// The state of the object does not allow it, such as binding a pod that has a node.
    ObjectState,
    /// The request carries a resourceVersion or uid that the object does not have.
    PreconditionFailed,
    /// Other writers changed the object between every read and write of the update loop.
    RetriesExhausted,
}

impl ConflictReason {
    /// The value of the label.
    pub fn as_str(self) -> &'static str {
        match self {
            ConflictReason::AlreadyExists => "already_exists",
            ConflictReason::AlreadyAllocated => "already_allocated",
            ConflictReason::ApplyConflict => "apply_conflict",
            ConflictReason::LeadershipLost => "leadership_lost",
            ConflictReason::ObjectState => "object_state",
            ConflictReason::PreconditionFailed => "precondition_failed",
            ConflictReason::RetriesExhausted => "retries_exhausted",
        }
    }
}
