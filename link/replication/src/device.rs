//! What a node knows about its copy.

/// The state of a copy's disk. DRBD never sees it fail, because errors are held below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disk {
    /// The image is not attached, as after a boot.
    Detached,
    /// The image is inconsistent or outdated: a resynchronisation has begun.
    Behind,
    /// The image is whole, but DRBD has not compared it since it was attached.
    Consistent,
    UpToDate,
}

/// The other copy, as far as the connection has told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    pub is_primary: bool,
    pub is_up_to_date: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connection {
    /// The kernel does not try to connect.
    StandAlone,
    /// The kernel stands alone after a failed handshake, and the pause after it is not over.
    Refused,
    /// The kernel tries to connect. It also does so by itself when it has lost its peer.
    Waiting,
    Connected(Peer),
}

/// Why a primary without a peer completes no write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// The handler for a lost peer is still asking the store.
    Asking,
    /// The handler has refused, or none has run for seconds. The kernel holds writes a moment
    /// before it starts one.
    Refused,
}

/// Whether pods may use the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Closed,
    /// A pod may start, but none uses the device.
    Open,
    InUse,
}

/// A DRBD device, observed after the record was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Device {
    pub disk: Disk,
    /// Whether an access to the image or its metadata hangs, or has failed and waits for a retry.
    pub is_stalled: bool,
    pub connection: Connection,
    pub is_primary: bool,
    /// Whether the copy has been a secondary for so long that a live standby would have taken over.
    pub has_waited: bool,
    pub hold: Option<Hold>,
    pub access: Access,
    /// The [pair](crate::Record::pair) that the copy has last joined.
    pub pair: u64,
    /// Whether the disk has an older [mark](crate::StoredRecord::marks) than the record. DRBD cannot
    /// see this, because its identifiers stay the same while the copies are connected.
    pub is_set_back: bool,
}

impl Device {
    /// Returns the peer, if both copies are connected and up to date.
    pub(crate) fn peer_in_sync(&self) -> Option<Peer> {
        let Connection::Connected(peer) = self.connection else { return None };
        (self.disk == Disk::UpToDate && peer.is_up_to_date).then_some(peer)
    }

    pub(crate) fn stands_alone(&self) -> bool {
        matches!(self.connection, Connection::StandAlone | Connection::Refused)
    }
}
