//! etcd's errors. Clients compare codes and messages with their own tables, so they are exact.

use tonic::{Code, Status};

use crate::error::{CommandError, Error};

/// An error with its code and message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EtcdError(pub(super) Code, pub(super) &'static str);

macro_rules! errors {
    ($($name:ident $code:ident $text:literal;)*) => {
        $(pub(super) const $name: EtcdError = EtcdError(Code::$code, concat!("etcdserver: ", $text));)*
    };
}

errors! {
    AUTH_NOT_ENABLED      FailedPrecondition "authentication is not enabled";
    BAD_TRANSFEREE        FailedPrecondition "bad leader transferee";
    COMPACTED             OutOfRange         "mvcc: required revision has been compacted";
    CORRUPT               DataLoss           "corrupt cluster";
    DUPLICATE_KEY         InvalidArgument    "duplicate key given in txn request";
    EMPTY_KEY             InvalidArgument    "key is not provided";
    FUTURE_REVISION       OutOfRange         "mvcc: required revision is a future revision";
    INVALID_SORT          InvalidArgument    "invalid sort option";
    KEY_NOT_FOUND         InvalidArgument    "key not found";
    LEADER_CHANGED        Unavailable        "leader changed";
    LEARNER_NOT_READY     FailedPrecondition "can only promote a learner member which is in sync with leader";
    LEASE_EXISTS          FailedPrecondition "lease already exists";
    LEASE_NOT_FOUND       NotFound           "requested lease not found";
    LEASE_PROVIDED        InvalidArgument    "lease is provided";
    LEASE_TOO_LONG        OutOfRange         "too large lease TTL";
    MEMBER_BAD_URLS       InvalidArgument    "given member URLs are invalid";
    MEMBER_EXISTS         FailedPrecondition "member ID already exist";
    MEMBER_NOT_FOUND      NotFound           "member not found";
    MEMBER_NOT_LEARNER    FailedPrecondition "can only promote a learner member";
    NOT_LEADER            FailedPrecondition "not leader";
    NO_LEADER             Unavailable        "no leader";
    NO_SPACE              ResourceExhausted  "mvcc: database space exceeded";
    PERMISSION_DENIED     PermissionDenied   "permission denied";
    REQUEST_TOO_LARGE     InvalidArgument    "request is too large";
    STOPPED               Unavailable        "server stopped";
    TIMED_OUT             Unavailable        "request timed out";
    TRANSFER_TIMED_OUT    Unavailable        "request timed out, leader transfer took too long";
    TOO_FEW_STARTED       FailedPrecondition "re-configuration failed due to not enough started members";
    TOO_MANY_REQUESTS     ResourceExhausted  "too many requests";
    TOO_MANY_OPERATIONS   InvalidArgument    "too many operations in txn request";
    VALUE_PROVIDED        InvalidArgument    "value is provided";
}

/// Errors of etcd's concurrency package, which have no code.
pub(super) const NO_SUCH_LEASE: EtcdError = EtcdError(Code::Unknown, LEASE_NOT_FOUND.1);
pub(super) const MISSING_LEADER_KEY: EtcdError =
    EtcdError(Code::Unknown, "\"leader\" field must be provided");
pub(super) const NO_ELECTED_LEADER: EtcdError = EtcdError(Code::Unknown, "election: no leader");
pub(super) const NOT_ELECTED: EtcdError = EtcdError(Code::Unknown, "election: not leader");

impl From<EtcdError> for Status {
    fn from(EtcdError(code, text): EtcdError) -> Status {
        Status::new(code, text)
    }
}

impl EtcdError {
    /// With a reason after the message, for errors whose full text clients do not compare.
    pub(super) fn with_reason(self, reason: impl std::fmt::Display) -> Status {
        Status::new(self.0, format!("{}: {reason}", self.1))
    }
}

/// Converts the store's errors.
impl From<Error> for EtcdError {
    fn from(error: Error) -> EtcdError {
        match error {
            Error::Compacted { .. } => COMPACTED,
            Error::FutureRevision { .. } => FUTURE_REVISION,
            Error::Refused(refusal) => refusal.into(),
            Error::Timeout { .. } => TIMED_OUT,
            Error::CorruptMember { .. } => CORRUPT,
            Error::TooManyRequests => TOO_MANY_REQUESTS,
            Error::ShutDown | Error::Removed { .. } => STOPPED,
            Error::Declined { .. } => TOO_FEW_STARTED,
            Error::DataDirectory { .. }
            | Error::Damaged { .. }
            | Error::RemovedEarlier { .. }
            | Error::Storage(_)
            | Error::Listen { .. } => CORRUPT,
        }
    }
}

impl From<CommandError> for EtcdError {
    fn from(refusal: CommandError) -> EtcdError {
        match refusal {
            CommandError::Compacted { .. } => COMPACTED,
            CommandError::FutureRevision { .. } => FUTURE_REVISION,
            CommandError::DuplicateKey { .. } => DUPLICATE_KEY,
            CommandError::KeyNotFound { .. } => KEY_NOT_FOUND,
            CommandError::NoSpace => NO_SPACE,
            CommandError::LeaseExists { .. } => LEASE_EXISTS,
            CommandError::LeaseNotFound { .. } => LEASE_NOT_FOUND,
            CommandError::LeaseTtlTooLarge { .. } => LEASE_TOO_LONG,
            CommandError::TooLarge { .. } => REQUEST_TOO_LARGE,
            // The caller has given up this proposal.
            CommandError::Outdated { .. } => TIMED_OUT,
            CommandError::Fenced { .. } => LEADER_CHANGED,
        }
    }
}

/// The status for a failed request.
pub(super) fn status(error: Error) -> Status {
    match &error {
        Error::Storage(cause) => tracing::error!("a request failed: {cause}"),
        Error::Declined { reason } => return TOO_FEW_STARTED.with_reason(reason),
        // With this code, clients try another member.
        Error::Removed { reason } => return STOPPED.with_reason(reason),
        _ => {}
    }
    EtcdError::from(error).into()
}
