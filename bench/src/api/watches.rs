//! Many watchers that see the same writes.
//!
//! They share the cores with the servers, so they do no more with an event than find its number.

use std::{
    sync::OnceLock,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use futures::future::join_all;
use http::Method;
use kontiki_base::tasks::Tasks;
use memchr::memmem::Finder;
use tokio::time::timeout;

use super::{ApiArgs, add_load_figures, create};
use crate::{
    connection::Connection,
    latency::Latencies,
    load::{Clients, Outcome},
    objects,
    process::Meter,
    report::Report,
    target::Target,
    watch::{Watch, last_version},
};

/// How long watchers may lag behind the last write before the run counts as incomplete.
pub(super) const WATCH_TIMEOUT: Duration = Duration::from_secs(30);
const RESUMPTIONS_MAX: usize = 1_000;
/// The prefix of the written objects' names. A number follows it.
const NAME_PREFIX: &str = "watched-";

/// The times of a write that succeeded.
struct Write {
    sent: Instant,
    answered: Instant,
}

/// Measures the time from a write, and from its response, until each watcher has its event.
pub(super) async fn measure(
    target: &Target,
    args: &ApiArgs,
    run: &str,
    clients: &Clients,
    report: &mut Report,
    tasks: &Tasks,
) -> Result<()> {
    if args.watchers == 0 || args.watched_writes == 0 {
        return Ok(());
    }
    let maps = format!("/api/v1/namespaces/{run}/configmaps");
    let mut one = clients.one()?;
    let list = one.call(Method::GET, &format!("{maps}?limit=1"), None).await?.success()?.json()?;
    let from = list["metadata"]["resourceVersion"].as_str().context("a list has a version")?;
    let mut watchers = Vec::with_capacity(args.watchers);
    for watcher in 0..args.watchers {
        let server = target.server(watcher);
        let mut connection = Connection::open(server, &target.tls, tasks).await?;
        let watch = Watch::open(&mut connection, &maps, from).await?;
        watchers.push(Watcher { connection, watch, from: from.to_owned(), resumptions: 0 });
    }
    let meter = Meter::start(&args.pids)?;
    let writes: Vec<OnceLock<Write>> = (0..args.watched_writes).map(|_| OnceLock::new()).collect();
    let written = clients.run(args.watched_writes, |connection, i| {
        let object = objects::config_map(run, &format!("{NAME_PREFIX}{i}"), args.bytes);
        let (write, maps) = (&writes[i], &maps);
        async move {
            let sent = Instant::now();
            create(connection, maps, object).await?;
            write.get_or_init(|| Write { sent, answered: Instant::now() });
            Ok(())
        }
    });
    let began = Instant::now();
    // Watches end after the measurement.
    let seen = watchers.iter_mut().map(|watcher| watcher.collect(&maps, args.watched_writes));
    let (written, seen) = tokio::join!(written, join_all(seen));
    let elapsed = began.elapsed();
    let (mut from_request, mut from_response) = (Latencies::default(), Latencies::default());
    for (number, when) in seen.into_iter().flatten() {
        if let Some(write) = writes.get(number).and_then(OnceLock::get) {
            from_request.record(when.saturating_duration_since(write.sent));
            from_response.record(when.saturating_duration_since(write.answered));
        }
    }
    let expected = written.latencies.len() * args.watchers;
    report.add_count("watchers", args.watchers);
    report.add_count("watches_resumed", watchers.iter().map(|watcher| watcher.resumptions).sum());
    report.add_count("watch_events_missing", expected.saturating_sub(from_response.len()));
    let outcome = Outcome { latencies: from_response, elapsed, ..written };
    add_load_figures(report, "watch_event", &outcome, &meter)?;
    report.add_ms("watch_event_from_request_p50", from_request.percentile(50));
    report.add_ms("watch_event_from_request_p99", from_request.percentile(99));
    Ok(())
}

struct Watcher {
    connection: Connection,
    watch: Watch,
    /// The version from which the present watch was opened.
    from: String,
    resumptions: usize,
}

impl Watcher {
    /// Returns the numbers of created objects with the time of their event, once all were seen.
    async fn collect(&mut self, collection: &str, expected: usize) -> Vec<(usize, Instant)> {
        let numbers = Numbers::new();
        let mut seen = Vec::with_capacity(expected);
        let mut last_lines = None;
        while seen.len() < expected {
            match timeout(WATCH_TIMEOUT, self.watch.next_lines()).await {
                Ok(Ok(Some((when, lines)))) => {
                    seen.extend(numbers.added_in(&lines).map(|number| (number, when)));
                    last_lines = Some(lines);
                }
                // kube-apiserver ends the watch of a client that lags, and real clients resume it.
                Ok(Ok(None)) => {
                    if self.resume(collection, last_lines.take().as_deref()).await.is_err() {
                        break;
                    }
                }
                Ok(Err(_)) | Err(_) => break,
            }
        }
        seen
    }

    async fn resume(&mut self, collection: &str, last_lines: Option<&[u8]>) -> Result<()> {
        ensure!(self.resumptions < RESUMPTIONS_MAX, "the server ends every watch");
        if let Some(lines) = last_lines {
            self.from = last_version(lines).context("the watch has failed")?;
        }
        self.watch = Watch::open(&mut self.connection, collection, &self.from).await?;
        self.resumptions += 1;
        Ok(())
    }
}

/// Finds the numbers of written objects in events.
struct Numbers(Finder<'static>);

impl Numbers {
    fn new() -> Numbers {
        Numbers(Finder::new(&format!(r#""name":"{NAME_PREFIX}"#)).into_owned())
    }

    /// Returns the object numbers in the `ADDED` events of all complete lines.
    fn added_in(&self, lines: &[u8]) -> impl Iterator<Item = usize> {
        let mut start = 0;
        memchr::memchr_iter(b'\n', lines).filter_map(move |end| {
            let line = &lines[std::mem::replace(&mut start, end + 1)..end];
            let object = line.strip_prefix(br#"{"type":"ADDED""#)?;
            let rest = &object[self.0.find(object)? + self.0.needle().len()..];
            let digits = rest.split(|byte| *byte == b'"').next()?;
            str::from_utf8(digits).ok()?.parse().ok()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_creations_of_written_objects_count() {
        let event = |kind: &str, name: &str| {
            format!(r#"{{"type":"{kind}","object":{{"metadata":{{"name":"{name}"}}}}}}"#) + "\n"
        };
        let lines = [
            event("ADDED", "kube-root-ca.crt"),
            event("ADDED", "watched-17"),
            event("MODIFIED", "watched-17"),
            event("ADDED", "watched-0"),
        ];
        let found: Vec<usize> = Numbers::new().added_in(lines.concat().as_bytes()).collect();
        assert_eq!(found, [17, 0]);
    }
}
