//! The access log: one line for each request, in the combined format of Apache and nginx, followed by
//! host, duration in seconds and Service.

use std::{
    fmt::Write as _,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use http::{HeaderValue, header, request::Parts};
use jiff::{Timestamp, tz::TimeZone};
use kontiki_base::tasks::{TaskKind, Tasks};
use tokio::{
    fs::{File, OpenOptions},
    io::{AsyncWrite, AsyncWriteExt},
    sync::mpsc,
    time::{Instant, sleep},
};

use crate::{access::Slot, forwarded::Connection, live_target::LiveTarget};

/// Lines that wait to be written; more are dropped.
const LINES_MAX: usize = 10_000;
/// Lines that are written at once.
const BATCH_MAX: usize = 500;
/// How often it is checked whether the file was renamed, as logrotate does.
const ROTATION_CHECK: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    Stdout,
    /// A file, to which lines are appended.
    File(PathBuf),
}

/// Takes lines for the log. Cheap to clone.
#[derive(Clone)]
pub(crate) struct AccessLog(mpsc::Sender<String>);

impl AccessLog {
    pub(crate) fn start(destination: Destination, tasks: &Tasks) -> AccessLog {
        let (sender, lines) = mpsc::channel(LINES_MAX);
        tasks.spawn_infallible(TaskKind::logged("ingress access log"), async move {
            match destination {
                Destination::Stdout => write_all(lines, tokio::io::stdout()).await,
                Destination::File(path) => write_file(lines, &path).await,
            }
        });
        AccessLog(sender)
    }
}

async fn write_all(mut lines: mpsc::Receiver<String>, mut output: impl AsyncWrite + Unpin) {
    while let Some(batch) = next_batch(&mut lines).await {
        let _ = output.write_all(batch.as_bytes()).await;
        let _ = output.flush().await;
    }
}

async fn next_batch(lines: &mut mpsc::Receiver<String>) -> Option<String> {
    let mut batch = Vec::new();
    (lines.recv_many(&mut batch, BATCH_MAX).await > 0).then(|| batch.concat())
}

async fn write_file(mut lines: mpsc::Receiver<String>, path: &Path) {
    let mut file = None;
    let mut checked = Instant::now();
    let mut is_failing = false;
    while let Some(batch) = next_batch(&mut lines).await {
        if file.is_some() && checked.elapsed() >= ROTATION_CHECK {
            checked = Instant::now();
            file = file.filter(|(_, inode)| inode_of(path) == Some(*inode));
        }
        let outcome = match &mut file {
            Some((file, _)) => append(file, &batch).await,
            None => match open(path).await {
                Ok(opened) => append(&mut file.insert(opened).0, &batch).await,
                Err(error) => Err(error),
            },
        };
        if let Err(error) = &outcome {
            file = None;
            if !is_failing {
                tracing::warn!("cannot write the access log to {}: {error}", path.display());
            }
            sleep(ROTATION_CHECK).await;
        }
        is_failing = outcome.is_err();
    }
}

async fn append(file: &mut File, batch: &str) -> std::io::Result<()> {
    file.write_all(batch.as_bytes()).await?;
    file.flush().await
}

fn inode_of(path: &Path) -> Option<u64> {
    std::fs::metadata(path).ok().map(|metadata| metadata.ino())
}

async fn open(path: &Path) -> std::io::Result<(File, u64)> {
    let file = OpenOptions::new().create(true).append(true).mode(0o640).open(path).await?;
    let inode = file.metadata().await?.ino();
    Ok((file, inode))
}

/// What the log says about a request, before its response.
pub(crate) struct Entry {
    log: AccessLog,
    client: String,
    request: String,
    host: String,
    referer: Option<HeaderValue>,
    agent: Option<HeaderValue>,
}

impl Entry {
    pub(crate) fn new(log: &AccessLog, head: &Parts, host: &str, client: &str) -> Box<Entry> {
        let target = head.uri.path_and_query().map_or("/", |path| path.as_str());
        Box::new(Entry {
            log: log.clone(),
            client: client.to_owned(),
            request: format!("{} {target} {:?}", head.method, head.version),
            host: host.to_owned(),
            referer: head.headers.get(header::REFERER).cloned(),
            agent: head.headers.get(header::USER_AGENT).cloned(),
        })
    }

    fn line(&self, record: &Record, now: Timestamp, seconds: f64) -> String {
        let time = now.to_zoned(TimeZone::UTC).strftime("%d/%b/%Y:%H:%M:%S %z");
        let client = &self.client;
        let text = |value: &Option<HeaderValue>| {
            value.as_ref().map_or("-".to_owned(), |value| quoted(value.as_bytes()))
        };
        let service = record.live.as_ref().and_then(|live| live.service(record.share));
        let service = quoted(service.as_deref().unwrap_or("-").as_bytes()).replace(' ', "\\x20");
        format!(
            "{client} - - [{time}] \"{}\" {} {} \"{}\" \"{}\" {} {seconds:.3} {service}\n",
            quoted(self.request.as_bytes()),
            record.status,
            record.bytes,
            text(&self.referer),
            text(&self.agent),
            quoted(self.host.as_bytes()),
        )
    }
}

/// Escapes what could end a field or a line, as nginx does.
fn quoted(text: &[u8]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text {
        match byte {
            b'"' | b'\\' | 0..=31 | 127.. => drop(write!(escaped, "\\x{byte:02X}")),
            _ => escaped.push(char::from(*byte)),
        }
    }
    escaped
}

/// A request that is counted and logged when this is dropped.
pub(crate) struct Record {
    pub(crate) connection: Arc<Connection>,
    started: Instant,
    pub(crate) status: u16,
    pub(crate) bytes: u64,
    pub(crate) live: Option<Arc<LiveTarget>>,
    pub(crate) share: usize,
    /// Counts the request against its client's limit.
    pub(crate) slot: Option<Slot>,
    pub(crate) entry: Option<Box<Entry>>,
}

impl Record {
    /// nginx's status of a request whose client did not wait for the response.
    const CLIENT_CLOSED: u16 = 499;

    pub(crate) fn begin(connection: Arc<Connection>) -> Record {
        connection.started.fetch_add(1, Relaxed);
        let (started, status) = (Instant::now(), Record::CLIENT_CLOSED);
        Record {
            connection,
            started,
            status,
            bytes: 0,
            live: None,
            share: 0,
            slot: None,
            entry: None,
        }
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        self.connection.ended.fetch_add(1, Relaxed);
        let seconds = self.started.elapsed().as_secs_f64();
        if let Some(live) = &self.live {
            live.metrics(self.share).count(self.status, seconds);
        }
        if let Some(entry) = self.entry.take() {
            // A full queue drops lines: requests go on.
            let _ = entry.log.0.try_send(entry.line(self, Timestamp::now(), seconds));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lines_are_in_the_combined_format_and_cannot_be_forged() {
        let (log, mut lines) = mpsc::channel(1);
        let request = http::Request::get("/a?b=1").header("user-agent", "x\" 200 \"y");
        let (head, ()) = request.body(()).unwrap().into_parts();
        let mut record = Record::begin(Connection::new([0; 4].into(), 80, false, &[]).into());
        record.entry = Some(Entry::new(&AccessLog(log), &head, "shop.example", "192.0.2.1"));
        (record.status, record.bytes) = (200, 7);
        drop(record);
        let line = lines.recv().await.unwrap();
        let (start, rest) = line.split_once('[').unwrap();
        let (_, end) = rest.split_once(']').unwrap();
        assert_eq!(start, "192.0.2.1 - - ");
        let expected =
            " \"GET /a?b=1 HTTP/1.1\" 200 7 \"-\" \"x\\x22 200 \\x22y\" shop.example 0.000 -\n";
        assert_eq!(end, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn renamed_file_is_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("access.log");
        let (log, lines) = mpsc::channel(10);
        let writing = write_file(lines, &path);
        let rotating = async {
            log.send("first\n".to_owned()).await.unwrap();
            while std::fs::read_to_string(&path).unwrap_or_default().is_empty() {
                tokio::task::yield_now().await;
            }
            std::fs::rename(&path, directory.path().join("old")).unwrap();
            tokio::time::advance(ROTATION_CHECK).await;
            log.send("second\n".to_owned()).await.unwrap();
            drop(log);
        };
        tokio::join!(writing, rotating);
        let read = |name: &str| std::fs::read_to_string(directory.path().join(name)).unwrap();
        assert_eq!((read("old"), read("access.log")), ("first\n".into(), "second\n".into()));
    }
}
