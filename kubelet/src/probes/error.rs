//! Why a probe did not succeed: the container failed, or the kubelet could not send it.

use std::io;

use rustix::io::Errno;

/// Why a probe did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeError {
    /// The container failed the probe.
    Failed(String),
    /// The kubelet could not send the probe, so the state of the container is unknown.
    Unknown(String),
}

impl ProbeError {
    pub fn message(&self) -> &str {
        match self {
            ProbeError::Failed(message) | ProbeError::Unknown(message) => message,
        }
    }

    /// The error for a failed connection.
    pub fn from_connect(cause: &io::Error, message: String) -> ProbeError {
        if is_local(cause) { ProbeError::Unknown(message) } else { ProbeError::Failed(message) }
    }

    /// The same error with another message.
    pub fn map(self, words: impl FnOnce(String) -> String) -> ProbeError {
        match self {
            ProbeError::Failed(message) => ProbeError::Failed(words(message)),
            ProbeError::Unknown(message) => ProbeError::Unknown(words(message)),
        }
    }
}

/// Whether the node lacks a resource such as file descriptors, so that nothing was sent.
fn is_local(error: &io::Error) -> bool {
    // EADDRNOTAVAIL: all local ports for that address are in use.
    let local = [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::NOBUFS, Errno::ADDRNOTAVAIL];
    Errno::from_io_error(error).is_some_and(|code| local.contains(&code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_resource_errors_are_not_probe_failures() {
        let of = |code: Errno| ProbeError::from_connect(&code.into(), String::new());
        for own in [Errno::MFILE, Errno::NFILE, Errno::ADDRNOTAVAIL] {
            assert!(matches!(of(own), ProbeError::Unknown(_)), "{own}");
        }
        for others in [Errno::CONNREFUSED, Errno::HOSTUNREACH, Errno::TIMEDOUT, Errno::CONNRESET] {
            assert!(matches!(of(others), ProbeError::Failed(_)), "{others}");
        }
    }
}
