//! `/logs/`: the files in the host's `/var/log`, and queries for the logs of its services.

mod journal;
mod log_query;

use std::{fs::File, io, path::Path};

use bytes::Bytes;
use http::{Response, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use kontiki_base::query::decode_path;
use rustix::fs::{Dir, FileType, Mode, OFlags, ResolveFlags};
use tokio::{io::AsyncReadExt, task::spawn_blocking};

pub(super) use self::journal::Journal;
use self::log_query::LogQuery;
use super::{Body, text};

pub(super) const ROOT: &str = "/var/log";

enum Found {
    /// A directory listing, with one name per line.
    Directory(String),
    File(File),
}

/// Responds with a file, a directory listing or the logs of services. `path` is percent-encoded.
pub(super) async fn handle(
    root: &Path,
    journal: Option<&Journal>,
    path: &str,
    query: &str,
) -> Response<Body> {
    if query.is_empty() {
        return serve_path(root, &decode_path(path)).await;
    }
    let Some(journal) = journal else {
        let problem = "queries of logs are disabled on this node: ask for a file by its path, or \
                       start the node with --enable-system-log-query\n";
        return text(StatusCode::NOT_IMPLEMENTED, problem);
    };
    match log_query::parse(query) {
        Ok(None) => serve_path(root, &decode_path(path)).await,
        Ok(Some(LogQuery::File(file))) => match find(root, &file).await {
            Some(found) => serve(found),
            None => {
                let problem =
                    format!("query {file:?} names no file in {ROOT}; /logs/ lists them\n");
                text(StatusCode::NOT_ACCEPTABLE, problem)
            }
        },
        Ok(Some(LogQuery::Services(query))) => journal.answer(root, query),
        Err((status, problem)) => text(status, problem + "\n"),
    }
}

async fn serve_path(root: &Path, path: &str) -> Response<Body> {
    match find(root, path).await {
        Some(found) => serve(found),
        None => text(StatusCode::NOT_FOUND, "404 page not found\n"),
    }
}

async fn find(root: &Path, path: &str) -> Option<Found> {
    let root = root.to_owned();
    let path = format!("./{path}");
    spawn_blocking(move || open(&root, &path)).await.ok()?.ok()
}

fn serve(found: Found) -> Response<Body> {
    match found {
        Found::Directory(names) => text(StatusCode::OK, names),
        Found::File(file) => {
            let chunks = futures::stream::unfold(tokio::fs::File::from(file), async |mut file| {
                let mut chunk = Vec::with_capacity(64 << 10);
                file.read_buf(&mut chunk).await.ok().filter(|count| *count > 0)?;
                Some((Ok(Frame::data(Bytes::from(chunk))), file))
            });
            text(StatusCode::OK, "").map(|_| BodyExt::boxed(StreamBody::new(chunks)))
        }
    }
}

/// Opens a path below `root`. Pods that mount `/var/log` can create symlinks, pipes and devices in
/// it, so symlinks must stay inside `root`, and only regular files are opened for reading.
fn open(root: &Path, path: &str) -> io::Result<Found> {
    let root = File::open(root)?;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let found = rustix::fs::openat2(&root, path, flags, Mode::empty(), resolve)?;
    let reopen =
        || File::open(format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&found)));
    match FileType::from_raw_mode(rustix::fs::fstat(&found)?.st_mode) {
        FileType::RegularFile => Ok(Found::File(reopen()?)),
        FileType::Directory => {
            let mut names = Vec::new();
            for entry in Dir::new(reopen()?)? {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy();
                if name != "." && name != ".." {
                    names.push(format!(
                        "{name}{}\n",
                        if entry.file_type().is_dir() { "/" } else { "" }
                    ));
                }
            }
            names.sort();
            Ok(Found::Directory(names.concat()))
        }
        _ => Err(io::ErrorKind::NotFound.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;

    #[tokio::test]
    async fn only_regular_files_below_the_root_are_served() {
        let host = tempfile::tempdir().unwrap();
        let root = host.path().join("log");
        fs::create_dir_all(root.join("pods")).unwrap();
        fs::write(root.join("pods/a b"), "line").unwrap();
        fs::write(host.path().join("key"), "secret").unwrap();
        symlink(host.path().join("key"), root.join("link")).unwrap();
        rustix::fs::mkfifoat(rustix::fs::CWD, root.join("pipe"), Mode::RWXU).unwrap();
        for (path, query, expected) in [
            ("", "", "200 link\npipe\npods/\n"),
            ("pods/a%20b", "", "200 line"),
            ("link", "", "404"),
            ("pipe", "", "404"),
            ("%2e%2e/key", "", "404"),
            ("", "query=kubelet", "501"),
        ] {
            let (head, body) = handle(&root, None, path, query).await.into_parts();
            let body = body.collect().await.unwrap().to_bytes();
            let answer = format!("{} {}", head.status.as_u16(), String::from_utf8_lossy(&body));
            assert!(answer.starts_with(expected), "{path}: {answer}");
        }
    }
}
