//! The state of a device, from `/proc/drbd`. Unlike DRBD's commands, that file waits for no lock.

use std::{fs, path::Path};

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
    /// The bytes in which the copies are known to differ.
    pub differing_bytes: u64,
}

/// Returns the bytes of DRBD's own device.
pub fn replicated_size(minor: u32) -> u64 {
    device_size(Path::new(&format!("/dev/drbd{minor}")))
}

/// Returns the bytes of a block device without opening it, or 0 if it does not exist.
pub fn device_size(device: &Path) -> u64 {
    let file = Path::new("/sys/block").join(device.file_name().unwrap_or_default()).join("size");
    let sectors = fs::read_to_string(file).ok().and_then(|text| text.trim().parse::<u64>().ok());
    sectors.unwrap_or_default() * 512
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
            differing_bytes: 0,
        }
    }

    pub fn read(minor: u32) -> Result<Status, Error> {
        Status::parse(&read_all()?, minor)
    }

    /// Returns whether any device of the host is being compared with its peer.
    pub fn is_any_comparing() -> Result<bool, Error> {
        Ok(read_all()?.contains(" cs:Verify"))
    }

    /// Finds a device in the text of `/proc/drbd`.
    pub fn parse(text: &str, minor: u32) -> Result<Status, Error> {
        let prefix = format!("{minor}: cs:");
        let mut lines = text.lines();
        match lines.find_map(|line| line.trim_start().strip_prefix(&prefix)) {
            None | Some("Unconfigured") => Ok(Status::unconfigured()),
            Some(line) => parse_lines(line, lines.next().unwrap_or_default()).ok_or_else(|| {
                Error::Unsupported(format!("/proc/drbd has the unknown state {line:?}"))
            }),
        }
    }

    pub fn has_peer(&self) -> bool {
        !WITHOUT_PEER.contains(&self.connection.as_str())
    }

    /// Returns whether the device has a peer, and neither agrees on a resynchronisation nor does one.
    pub fn is_established(&self) -> bool {
        matches!(self.connection.as_str(), "Connected" | "VerifyS" | "VerifyT")
    }

    /// Returns whether the device is the source of a resynchronisation.
    pub fn is_sending(&self) -> bool {
        self.connection == "SyncSource"
    }

    /// Returns whether the device neither has a peer nor can get one.
    pub fn avoids_peer(&self) -> bool {
        matches!(self.connection.as_str(), "StandAlone" | "Disconnecting")
    }

    pub fn has_disk(&self) -> bool {
        !matches!(self.disk.as_str(), "Diskless" | "Attaching" | "Failed" | "Negotiating")
    }
}

fn read_all() -> Result<String, Error> {
    fs::read_to_string("/proc/drbd").map_err(cannot("read /proc/drbd"))
}

fn parse_lines(line: &str, counters: &str) -> Option<Status> {
    let mut words = line.split_whitespace();
    let connection = words.next()?;
    let (role, peer_role) = words.next()?.strip_prefix("ro:")?.split_once('/')?;
    let (disk, peer_disk) = words.next()?.strip_prefix("ds:")?.split_once('/')?;
    // The protocol comes before the flags, but only with a connection.
    let flags = words.last()?;
    let differing = counters.split_whitespace().find_map(|word| word.strip_prefix("oos:"));
    let kibibytes: u64 = differing.and_then(|text| text.parse().ok()).unwrap_or_default();
    Some(Status {
        connection: connection.to_owned(),
        is_primary: role == "Primary",
        is_peer_primary: peer_role == "Primary",
        disk: disk.to_owned(),
        peer_disk: peer_disk.to_owned(),
        is_suspended: flags.starts_with('s'),
        differing_bytes: kibibytes << 10,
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
        assert_eq!(target.differing_bytes, 4096);
        assert_eq!([target.disk, target.peer_disk], ["Inconsistent", "UpToDate"]);
        let held = Status::parse(TEXT, 77).unwrap();
        assert!(held.is_primary && held.is_suspended && held.avoids_peer() && held.has_disk());
        for minor in [78, 8] {
            assert_eq!(Status::parse(TEXT, minor).unwrap(), Status::unconfigured());
        }
        assert!(Status::parse(TEXT, 79).is_err());
    }
}
