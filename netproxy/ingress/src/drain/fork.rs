//! Forks a child process that continues with this process's memory and connections.
//!
//! tokio makes no promise for a runtime that is used after a fork. It works because the proxy's runtimes
//! have no threads of their own, the parent never touches them again, the child uses neither signals nor
//! processes, and tokio's pair of sockets for signals stays open. The lab's test `ingress_restarts` shows
//! whether that still holds for a new release of tokio.

#![expect(unsafe_code, reason = "no safe interface forks without executing another program")]

use std::{
    ffi::CStr,
    fs::{self, File},
    io,
    os::fd::{AsRawFd, BorrowedFd, RawFd},
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use rustix::fs::{FileType, OFlags, fcntl_getfl, fstat};
use socket2::{SockRef, Type};

/// The child's name in `ps -e`. Its command line is still that of the server or agent.
pub const PROCESS_NAME: &CStr = c"ingress-drain";

/// Restores the default actions of SIGTERM, SIGINT and SIGALRM, because no task handles signals any
/// more.
pub(super) fn restore_signals() {
    for signal in [libc::SIGTERM, libc::SIGINT, libc::SIGALRM] {
        // SAFETY: the default action runs none of our code.
        unsafe { libc::signal(signal, libc::SIG_DFL) };
    }
}

/// Runs `work` in a child for at most `limit`, and returns the child's id.
pub(super) fn run_in_child(
    limit: Duration,
    work: impl FnOnce() -> io::Result<()>,
) -> io::Result<i32> {
    // The name is set before the fork. If the child had the parent's name even briefly, `kontiki
    // reset` could mistake it for a running service.
    let own_name = rustix::thread::name()?;
    rustix::thread::set_name(PROCESS_NAME)?;
    // SAFETY: the child has only this thread. The main runtime has ended, the tasks of the others were
    // told to stop, and the allocator and the C library guard their own locks. Should a remaining thread
    // hold another lock that the child needs, the child waits until its alarm. It never returns to the
    // caller.
    let forked = match unsafe { libc::fork() } {
        0 => be_child(limit, work),
        -1 => Err(io::Error::last_os_error()),
        pid => Ok(pid),
    };
    // `work` is leaked, because both processes share the epoll instances. Dropping a socket here
    // would also deregister it for the child.
    std::mem::forget(work);
    let _ = rustix::thread::set_name(&own_name);
    forked
}

fn be_child(limit: Duration, work: impl FnOnce() -> io::Result<()>) -> ! {
    // SAFETY: it only sets a timer.
    unsafe { libc::alarm(u32::try_from(limit.as_secs()).unwrap_or(u32::MAX)) };
    // When memory runs out, the kernel should end this process rather than a pod.
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    let outcome = catch_unwind(AssertUnwindSafe(|| release_descriptors().and_then(|()| work())));
    if let Ok(Err(error)) = &outcome {
        tracing::warn!("cannot go on with the open connections of the Ingress: {error}");
    }
    // SAFETY: it ends the process. Unlike `exit`, it runs no destructors that would join RocksDB's threads.
    unsafe { libc::_exit(i32::from(!matches!(outcome, Ok(Ok(()))))) }
}

/// Replaces the inherited descriptors of locks, pipes and ports with `/dev/null`, so that the child
/// does not block the next process or the reader of a pipe.
fn release_descriptors() -> io::Result<()> {
    let null = File::open("/dev/null")?;
    for entry in fs::read_dir("/proc/self/fd")? {
        let Ok(number) = entry?.file_name().to_string_lossy().parse::<RawFd>() else { continue };
        // SAFETY: the kernel has just listed the descriptor, and no other thread exists to close it.
        let descriptor = unsafe { BorrowedFd::borrow_raw(number) };
        if number > libc::STDERR_FILENO && is_in_the_way(descriptor).unwrap_or(true) {
            // SAFETY: the number stays open for its owner, so it cannot come to mean a new connection.
            unsafe { libc::dup2(null.as_raw_fd(), number) };
        }
    }
    Ok(())
}

fn is_in_the_way(descriptor: BorrowedFd<'_>) -> io::Result<bool> {
    let status = fstat(descriptor)?;
    let is_log = fcntl_getfl(descriptor)?.contains(OFlags::APPEND);
    Ok(match FileType::from_raw_mode(status.st_mode) {
        FileType::Socket => {
            let socket = SockRef::from(&descriptor);
            socket.r#type()? != Type::STREAM || socket.is_listener()?
        }
        // Files without a name stay open. They are spooled request bodies, or epoll descriptors,
        // which some kernels report as regular files.
        FileType::RegularFile => {
            let path = fs::read_link(format!("/proc/self/fd/{}", descriptor.as_raw_fd()))?;
            path.is_absolute() && status.st_nlink > 0 && !is_log
        }
        FileType::Fifo => !is_log,
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use std::{
        net::{TcpListener, TcpStream, UdpSocket},
        os::fd::AsFd,
    };

    use super::*;

    #[test]
    fn child_keeps_connections_bodies_and_logs_only() {
        let lock = tempfile::NamedTempFile::new().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let datagrams = UdpSocket::bind("127.0.0.1:0").unwrap();
        let (_, pipe) = io::pipe().unwrap();
        for released in [lock.as_fd(), listener.as_fd(), datagrams.as_fd(), pipe.as_fd()] {
            assert!(is_in_the_way(released).unwrap(), "{released:?}");
        }
        let connection = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let body = tempfile::tempfile().unwrap();
        let log = File::options().append(true).open(lock.path()).unwrap();
        for kept in [connection.as_fd(), body.as_fd(), log.as_fd()] {
            assert!(!is_in_the_way(kept).unwrap(), "{kept:?}");
        }
    }
}
