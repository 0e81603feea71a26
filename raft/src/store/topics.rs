//! Questions that the programs around the members ask each other over the peer protocol. The store
//! carries their bytes and keeps nothing of them.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use tonic::Code;

use super::Store;
use crate::types::MemberId;

/// Why a member gave no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// The member has no handler yet, or it or the member that relays is of an earlier release.
    #[error("the member does not know the topic")]
    Unknown,
    /// The member may or may not have handled the question.
    #[error("{0}")]
    Failed(String),
}

type Handler = Arc<dyn Fn(MemberId, Bytes) -> BoxFuture<'static, Bytes> + Send + Sync>;

/// This member's handlers.
#[derive(Default)]
pub(super) struct Topics(Mutex<HashMap<&'static str, Handler>>);

impl Topics {
    pub(super) fn answer(
        &self,
        from: MemberId,
        topic: &str,
        question: Bytes,
    ) -> Option<BoxFuture<'static, Bytes>> {
        let handler = self.0.lock().get(topic)?.clone();
        Some(handler(from, question))
    }

    /// Handlers may hold the store, which would never be dropped.
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}

impl Store {
    /// Answers the members' questions on a topic from now on. `handler` gets the asking member. It
    /// runs on the store's threads and must not block them.
    pub fn answer<H, F>(&self, topic: &'static str, handler: H)
    where
        H: Fn(MemberId, Bytes) -> F + Send + Sync + 'static,
        F: Future<Output = Bytes> + Send + 'static,
    {
        let handler: Handler = Arc::new(move |from, question| handler(from, question).boxed());
        self.0.topics.0.lock().insert(topic, handler);
    }

    /// Asks a member, which may be this one. It needs no leader. The caller limits the time.
    pub async fn ask(&self, to: MemberId, topic: &str, question: Bytes) -> Result<Bytes, AskError> {
        if to == self.id() {
            let answer = self.0.topics.answer(to, topic, question).ok_or(AskError::Unknown)?;
            return Ok(answer.await);
        }
        match self.0.peers.ask(to, topic, question).await {
            Ok(answer) => answer.ok_or(AskError::Unknown),
            Err(status) if status.code() == Code::Unimplemented => Err(AskError::Unknown),
            Err(status) => Err(AskError::Failed(status.message().to_owned())),
        }
    }
}
