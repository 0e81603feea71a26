//! Streams the logs of the host's services: from the journal, or else from their files.
//!
//! The status 200 is sent before any log is read. So later problems are lines in the response, as
//! in Kubernetes.

use std::{
    io,
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use http::{Response, StatusCode};
use kontiki_base::{
    programs,
    tasks::{TaskKind, Tasks},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    net::unix::pipe,
    process::Command,
    sync::{Semaphore, mpsc},
    time::timeout,
};

use super::{Found, find, log_query::ServiceQuery};
use crate::server::{Body, stream_body, text};

/// Queries at once. Each can keep a core busy, and no pod's limit applies to it.
const QUERIES_MAX: usize = 4;
/// How long a query may take, as in Kubernetes.
const DURATION_MAX: Duration = Duration::from_secs(30);
/// Chunks that are buffered for a slow client.
const PENDING_CHUNKS_MAX: usize = 8;
const CHUNK_BYTES: usize = 64 << 10;

pub(crate) struct Journal {
    program: PathBuf,
    slots: Arc<Semaphore>,
    tasks: Tasks,
}

impl Journal {
    pub(crate) fn new(tasks: Tasks) -> Journal {
        Journal {
            program: "journalctl".into(),
            slots: Arc::new(Semaphore::new(QUERIES_MAX)),
            tasks,
        }
    }

    /// Starts a query. `root` has the files of the services that the journal does not know.
    pub(super) fn answer(&self, root: &Path, query: ServiceQuery) -> Response<Body> {
        let Ok(slot) = self.slots.clone().try_acquire_owned() else {
            let problem = format!("{QUERIES_MAX} queries of logs are running; try again later\n");
            return text(StatusCode::TOO_MANY_REQUESTS, problem);
        };
        let (client, receiver) = mpsc::channel(PENDING_CHUNKS_MAX);
        let stream =
            LogStream { program: self.program.clone(), root: root.to_owned(), query, client };
        let shutdown = self.tasks.shutdown();
        self.tasks.spawn_infallible(TaskKind::logged("log query"), async move {
            tokio::select! { biased;
                () = shutdown.cancelled() => {}
                () = stream.client.closed() => {}
                () = stream.send_in_time() => {}
            }
            drop(slot);
        });
        stream_body(receiver)
    }
}

/// One running query.
struct LogStream {
    program: PathBuf,
    root: PathBuf,
    query: ServiceQuery,
    client: mpsc::Sender<Bytes>,
}

impl LogStream {
    async fn send_in_time(&self) {
        // Room is reserved so that even a slow client learns that its log is incomplete.
        let Ok(last_line) = self.client.reserve().await else { return };
        let problem = match timeout(DURATION_MAX, self.send_services()).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => format!("cannot read the logs of {:?}: {error}", self.query.services),
            Err(_) => format!("stopped after {DURATION_MAX:?}; ask for less, as with tailLines"),
        };
        last_line.send(format!("\nerror: {problem}\n").into());
    }

    async fn send_services(&self) -> io::Result<()> {
        let units = self.known_units().await?;
        let is_in_journal = |service: &&str| {
            let name = service.strip_suffix(".service").unwrap_or(service);
            units.lines().any(|unit| unit.strip_suffix(".service") == Some(name))
        };
        let services = self.query.services.iter().map(String::as_str);
        let (in_journal, in_files): (Vec<&str>, Vec<&str>) = services.partition(is_in_journal);
        // Without any unit, journalctl would print the whole journal.
        if !in_journal.is_empty() {
            self.send_journal(&in_journal).await?;
        }
        for service in in_files {
            self.send_file(service).await?;
        }
        Ok(())
    }

    /// Returns the units that have entries in the journal, one on each line.
    async fn known_units(&self) -> io::Result<String> {
        match self.journalctl().arg("--field=_SYSTEMD_UNIT").output().await {
            Ok(output) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            // A host without systemd has all its logs in files.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            Err(error) => Err(error),
        }
    }

    async fn send_journal(&self, services: &[&str]) -> io::Result<()> {
        // The client gets journalctl's errors too, such as the one for a boot that does not exist.
        let (reader, writer) = io::pipe()?;
        let mut child = self
            .journalctl()
            .args(["--utc", "--output=short-precise"])
            .args(services.iter().map(|service| format!("--unit={service}")))
            .args(self.query.filters.arguments())
            .stderr(writer.try_clone()?)
            .stdout(writer)
            .spawn()?;
        self.send(pipe::Receiver::from_owned_fd(reader.into())?).await?;
        // The exit code is ignored, because it also reports a pattern without a match.
        child.wait().await.map(drop)
    }

    async fn send_file(&self, service: &str) -> io::Result<()> {
        if !self.query.filters.is_empty() {
            let note = format!("\n{service} is not in the journal; ask for it without filters\n");
            return self.send(note.as_bytes()).await;
        }
        for path in
            [service.to_owned(), format!("{service}.log"), format!("{service}/{service}.log")]
        {
            if let Some(Found::File(file)) = find(&self.root, &path).await {
                return self.send(tokio::fs::File::from(file)).await;
            }
        }
        self.send(format!("\nlog not found for {service}\n").as_bytes()).await
    }

    async fn send(&self, mut source: impl AsyncRead + Unpin) -> io::Result<()> {
        loop {
            let mut chunk = Vec::<u8>::with_capacity(CHUNK_BYTES);
            if source.read_buf(&mut chunk).await? == 0 {
                return Ok(());
            }
            self.client.send(chunk.into()).await.map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
    }

    fn journalctl(&self) -> Command {
        let mut command = Command::new(&self.program);
        // The service's variables for systemd are not meant for journalctl, which would obey them.
        command.env_clear().env("PATH", programs::search_path());
        command.arg("--no-pager").stdin(Stdio::null()).kill_on_drop(true);
        command
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        os::unix::fs::{PermissionsExt, symlink},
    };

    use http_body_util::BodyExt;

    use super::*;
    use crate::server::host_logs::handle;

    /// A journalctl that knows one service, and prints its arguments in place of entries.
    const JOURNALCTL: &str = r#"#!/bin/sh
        case "$*" in
            *--field*) echo sshd.service ;;
            *--boot=-9*) echo no such boot >&2; exit 1 ;;
            *) echo "$@" ;;
        esac"#;

    async fn read(response: Response<Body>) -> String {
        let (head, body) = response.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        format!("{} {}", head.status.as_u16(), String::from_utf8_lossy(&body).trim())
    }

    #[tokio::test]
    async fn services_are_read_from_the_journal_or_from_files_below_the_root() {
        let host = tempfile::tempdir().unwrap();
        let root = host.path().join("log");
        fs::create_dir_all(root.join("c")).unwrap();
        for file in ["a", "a.log", "b.log", "c/c.log", "../key"] {
            fs::write(root.join(file), format!("<{file}>")).unwrap();
        }
        symlink("../key", root.join("link.log")).unwrap();
        let program = host.path().join("journalctl");
        fs::write(&program, JOURNALCTL).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o700)).unwrap();
        let journal = Journal { program, ..Journal::new(Tasks::new()) };
        for (query, expected) in [
            ("query=sshd&query=a", "200 --no-pager --utc --output=short-precise --unit=sshd\n<a>"),
            ("query=sshd.service&boot=-9", "200 no such boot"),
            ("query=a&query=b&query=c", "200 <a><b.log><c/c.log>"),
            ("query=a&tailLines=1", "200 a is not in the journal"),
            ("query=link", "200 log not found for link"),
            ("query=/b.log", "200 <b.log>"),
            ("query=/link.log", "406"),
            ("query=../key", "406"),
        ] {
            let answer = read(handle(&root, Some(&journal), "", query).await).await;
            assert!(answer.starts_with(expected), "{query}: {answer}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn clients_that_do_not_read_lose_their_slots() {
        let host = tempfile::tempdir().unwrap();
        let root = host.path();
        fs::write(root.join("long.log"), "x".repeat(2 * PENDING_CHUNKS_MAX * CHUNK_BYTES)).unwrap();
        let journal = Journal { program: root.join("absent"), ..Journal::new(Tasks::new()) };
        let ask = || handle(root, Some(&journal), "", "query=long");
        let mut unread = Vec::new();
        for _ in 0..QUERIES_MAX {
            unread.push(ask().await);
        }
        assert_eq!(ask().await.status(), StatusCode::TOO_MANY_REQUESTS);
        tokio::time::sleep(2 * DURATION_MAX).await;
        assert_eq!(ask().await.status(), StatusCode::OK);
        for response in unread {
            assert!(read(response).await.contains("error: stopped after 30s"));
        }
    }
}
