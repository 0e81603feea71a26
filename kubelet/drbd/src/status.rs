//! The state of a device, from `/proc/drbd`. Unlike DRBD's commands, that file waits for no lock.

use std::{fs, path::PathBuf};

use crate::{Error, error::cannot};

/// The states of a connection whose handshake is not complete.
const WITHOUT_PEER: [&str; 10] = [
    "BrokenPipe",
    "Disconnecting",
    "NetworkFailure",
    "ProtocolError",
    "StandAlone",
    "TearDown",
    "Timeout",
    "Unconnected",
    "WFConnection",
    "WFReportParams",
];

/// A device's state, in DRBD's words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub connection: String,
    pub is_primary: bool,
    pub is_peer_primary: bool,
    pub disk: String,
    pub peer_disk: String,
    /// Whether the device completes no access.
    pub is_suspended: bool,
}

pub fn device_path(minor: u32) -> PathBuf {
    PathBuf::from(format!("/dev/drbd{minor}"))
}

impl Status {
    /// Returns the state of a device that does not exist, or has neither disk nor peer.
    pub fn unconfigured() -> Status {
        Status {
            connection: "StandAlone".to_owned(),
            is_primary: false,
            is_peer_primary: false,
            disk: "Diskless".to_owned(),
            peer_disk: "DUnknown".to_owned(),
            is_suspended: false,
        }
    }

    pub fn read(minor: u32) -> Result<Status, Error> {
        let text = fs::read_to_string("/proc/drbd").map_err(cannot("read /proc/drbd"))?;
        Status::parse(&text, minor)
    }

    /// Finds a device in the text of `/proc/drbd`.
    pub fn parse(text: &str, minor: u32) -> Result<Status, Error> {
        let prefix = format!("{minor}: cs:");
        match text.lines().find_map(|line| line.trim_start().strip_prefix(&prefix)) {
            None | Some("Unconfigured") => Ok(Status::unconfigured()),
            Some(line) => parse_line(line).ok_or_else(|| {
                Error::Unsupported(format!("/proc/drbd has the unknown state {line:?}"))
            }),
        }
    }

    pub fn has_peer(&self) -> bool {
        !WITHOUT_PEER.contains(&self.connection.as_str())
    }

    /// Returns whether the device neither has a peer nor can get one.
    pub fn avoids_peer(&self) -> bool {
        matches!(self.connection.as_str(), "StandAlone" | "Disconnecting")
    }

    pub fn has_disk(&self) -> bool {
        !matches!(self.disk.as_str(), "Diskless" | "Attaching" | "Failed" | "Negotiating")
    }
}

fn parse_line(line: &str) -> Option<Status> {
    let mut words = line.split_whitespace();
    let connection = words.next()?;
    let (role, peer_role) = words.next()?.strip_prefix("ro:")?.split_once('/')?;
    let (disk, peer_disk) = words.next()?.strip_prefix("ds:")?.split_once('/')?;
    // The protocol comes before the flags, but only with a connection.
    let flags = words.last()?;
    Some(Status {
        connection: connection.to_owned(),
        is_primary: role == "Primary",
        is_peer_primary: peer_role == "Primary",
        disk: disk.to_owned(),
        peer_disk: peer_disk.to_owned(),
        is_suspended: flags.starts_with('s'),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "version: 8.4.11 (api:1/proto:86-101)
 7: cs:SyncTarget ro:Secondary/Primary ds:Inconsistent/UpToDate C r-----
    ns:0 nr:0 dw:0 dr:0 al:0 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:4

77: cs:StandAlone ro:Primary/Unknown ds:UpToDate/DUnknown   s-----
78: cs:Unconfigured
79: cs:Connected
";

    #[test]
    fn each_device_has_its_own_state_and_an_unknown_one_is_an_error() {
        let target = Status::parse(TEXT, 7).unwrap();
        assert!(target.has_peer() && target.is_peer_primary && !target.is_suspended);
        assert_eq!([target.disk, target.peer_disk], ["Inconsistent", "UpToDate"]);
        let held = Status::parse(TEXT, 77).unwrap();
        assert!(held.is_primary && held.is_suspended && held.avoids_peer() && held.has_disk());
        for minor in [78, 8] {
            assert_eq!(Status::parse(TEXT, minor).unwrap(), Status::unconfigured());
        }
        assert!(Status::parse(TEXT, 79).is_err());
    }
}
