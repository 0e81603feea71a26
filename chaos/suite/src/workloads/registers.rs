//! Reads and writes of a few keys through one server. The clients of all servers share the keys.

use std::sync::atomic::{AtomicU64, Ordering};

use futures::{StreamExt, stream::FuturesUnordered};
use rand::{RngExt, rngs::StdRng};

use super::{Workload, etcd, kubernetes};
use crate::{
    history::{Api, Items, Operation, Outcome, Request},
    testbed::{Testbed, bounded},
};

const KEYS: u32 = 4;
/// The limit of pending requests. Reads and writes are counted separately, so that reads continue
/// while writes hang.
const PENDING_MAX: usize = 4;

pub(super) async fn run(mut workload: Workload, api: Api, server: String) {
    let testbed = workload.testbed.clone();
    let (mut reads, mut writes) = (FuturesUnordered::new(), FuturesUnordered::new());
    let (mut listed, mut has_written) = (Items::new(), false);
    loop {
        tokio::select! { biased;
            Some(outcome) = writes.next() => has_written = matches!(outcome, Outcome::Written(_)),
            Some(outcome) = reads.next() => if let Outcome::Listed(_, items) = outcome {
                listed = items;
            },
            () = workload.throttle(if api == Api::Etcd { 70 } else { 160 }) => {
                let request = generate(api, &listed, has_written, &mut workload.random);
                let pending = if request.is_write() { &writes } else { &reads };
                if pending.len() < PENDING_MAX {
                    pending.push(execute(&testbed, api, &server, request));
                }
            }
        }
    }
}

/// After a write that did not succeed the next one is unconditional, so that recovery shows soon.
fn generate(api: Api, listed: &Items, has_written: bool, random: &mut StdRng) -> Request {
    static VALUES: AtomicU64 = AtomicU64::new(1);
    let value = VALUES.fetch_add(1, Ordering::Relaxed);
    let number = random.random_range(0..KEYS);
    let (key, next) = (format!("k{number}"), format!("k{}", (number + 1) % KEYS));
    let expected = listed.get(&key).map_or(0, |item| item.revision);
    match random.random_range(0..100) {
        0..15 => Request::Get { key },
        15..35 => Request::List,
        35..40 => Request::StaleList,
        40..55 if has_written && expected != 0 => Request::Delete { key, expected },
        40..75 if has_written => Request::Swap { key, expected, value },
        75..85 if api == Api::Etcd => Request::Put { keys: vec![key, next], value },
        _ => Request::Put { keys: vec![key], value },
    }
}

/// Sends a request and records it.
pub(super) async fn execute(
    testbed: &Testbed,
    api: Api,
    server: &str,
    request: Request,
) -> Outcome {
    let began = testbed.now();
    let mut pending = Pending {
        testbed,
        api,
        server,
        request: &request,
        began,
        outcome: Outcome::Unknown("cancelled".into()),
    };
    let outcome = match api {
        Api::Etcd => bounded(Box::pin(etcd::execute(testbed, server, &request))).await,
        _ => kubernetes::execute(testbed, api, server, &request).await,
    };
    pending.outcome = outcome.unwrap_or_else(|error| Outcome::Unknown(format!("{error:#}")));
    pending.outcome.clone()
}

/// Records an operation when it is dropped: a cancelled write may take effect too.
struct Pending<'a> {
    testbed: &'a Testbed,
    api: Api,
    server: &'a str,
    request: &'a Request,
    began: f64,
    outcome: Outcome,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.testbed.history().operations.push(Operation {
            api: self.api,
            server: self.server.to_owned(),
            began: self.began,
            ended: self.testbed.now(),
            request: self.request.clone(),
            outcome: self.outcome.clone(),
        });
    }
}
