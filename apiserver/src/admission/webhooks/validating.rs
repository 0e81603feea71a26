//! Validating webhooks: all that match are asked at the same time.

use std::{sync::Arc, time::Instant};

use futures::future::join_all;
use kontiki_api::Status;

use super::{
    call,
    compiled::Webhook,
    matching,
    metrics::Phase,
    outcome::{CallIndex, Failure, settle},
};
use crate::admission::review::Review;

/// Asks the webhooks that match; returns the first refusal in their order.
pub(super) async fn call_all(all: &[Arc<Webhook>], review: &Review<'_>) -> Result<(), Status> {
    let mut calls = Vec::new();
    for webhook in all {
        let object = &*review.attributes.object;
        if let Some(version_index) =
            matching::version_index(webhook, Phase::Validating, review, object).await?
        {
            let call_index = CallIndex { phase: Phase::Validating, round: 0, index: calls.len() };
            calls.push(call_one(webhook, review, version_index, call_index));
        }
    }
    join_all(calls).await.into_iter().collect()
}

async fn call_one(
    webhook: &Webhook,
    review: &Review<'_>,
    version_index: usize,
    call_index: CallIndex,
) -> Result<(), Status> {
    let began = Instant::now();
    review.prepare(review.attributes.object, version_index).await?;
    let object = review.converted(review.attributes.object, version_index);
    let response = call::ask(webhook, call_index.phase, review, version_index, &object).await;
    let outcome = response.and_then(|response| match response.refusal {
        Some(status) => Err(Failure::Denied(status)),
        None => Ok(()),
    });
    settle(outcome, webhook, review.attributes, call_index, began.elapsed()).map(drop)
}
