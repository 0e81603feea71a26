//! The outcome of a request to the leader, here and on the wire.

use serde::{Deserialize, Serialize};

/// The outcome of one attempt to have the leader do something.
#[derive(Debug)]
pub(crate) enum Attempt<T> {
    Done(T),
    /// It was not done, or may not have been: try again, perhaps with another leader.
    Retry(String),
    /// The leader will not do it.
    Refused(String),
    /// This member's store has stopped.
    Stopped,
}

/// A leader's response to a forwarded request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Forwarded<T> {
    /// See [`Attempt::Done`].
    Done(T),
    /// See [`Attempt::Retry`].
    Retry(String),
    /// See [`Attempt::Refused`].
    Refused(String),
}

impl<T> From<Forwarded<T>> for Attempt<T> {
    fn from(forwarded: Forwarded<T>) -> Attempt<T> {
        match forwarded {
            Forwarded::Done(response) => Attempt::Done(response),
            Forwarded::Retry(reason) => Attempt::Retry(reason),
            Forwarded::Refused(reason) => Attempt::Refused(reason),
        }
    }
}

impl<T> From<Attempt<T>> for Forwarded<T> {
    fn from(attempt: Attempt<T>) -> Forwarded<T> {
        match attempt {
            Attempt::Done(response) => Forwarded::Done(response),
            Attempt::Retry(reason) => Forwarded::Retry(reason),
            Attempt::Refused(reason) => Forwarded::Refused(reason),
            Attempt::Stopped => Forwarded::Retry("the leader's store is stopping".to_owned()),
        }
    }
}
