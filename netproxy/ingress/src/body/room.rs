//! How much of a disk buffered uploads may take.

use std::{fs::File, io};

/// The percentage of the disk below which the kubelet evicts pods by default.
const EVICTION_PERCENT: u64 = 15;
/// The store's reserve is at most this percentage of its disk, which may be the same.
const STORE_PERCENT: u64 = 5;
/// The space that uploads may use despite `EVICTION_PERCENT`, so that they still pass on a nearly
/// full disk. As much again is kept for the first `STREAMED_MIN` bytes of other uploads.
const ROOM_MIN: u64 = 32 << 20;
/// An upload can go on as a stream once this much is buffered. Less could vanish in the buffers of
/// sockets, and seem to be read by a pod that has ignored it.
pub(super) const STREAMED_MIN: u64 = 1 << 20;

#[derive(Clone, Copy)]
pub(super) struct Disk {
    pub(super) free: u64,
    pub(super) size: u64,
}

/// The bytes of a write, and of the files after it.
#[derive(Clone, Copy)]
pub(super) struct Usage {
    pub(super) more: u64,
    /// 0 for a trusted proxy, which has no share.
    pub(super) client: u64,
    pub(super) all: u64,
}

impl Disk {
    pub(super) fn measure(file: &File) -> io::Result<Disk> {
        let disk = rustix::fs::fstatvfs(file)?;
        Ok(Disk {
            free: disk.f_bavail.saturating_mul(disk.f_frsize),
            size: disk.f_blocks.saturating_mul(disk.f_frsize),
        })
    }

    /// Whether a file of this length may grow. A client must leave as much room as it uses.
    pub(super) fn has_room(self, length: u64, Usage { more, client, all }: Usage) -> bool {
        let beyond = |percent: u64| self.free.saturating_sub(self.size / 100 * percent + more);
        let (to_leave, least) =
            if length < STREAMED_MIN { (0, 2 * ROOM_MIN) } else { (client + ROOM_MIN, ROOM_MIN) };
        beyond(EVICTION_PERCENT) > to_leave || (all + client <= least && beyond(STORE_PERCENT) > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Returns the MiB that uploads get, one after the other, of a disk with 6,000. Each has the
    /// number of its client, and 0 is a trusted proxy.
    fn taken<const N: usize>(free: u64, clients: [usize; N]) -> [u64; N] {
        let mut held = [0_u64; 3];
        clients.map(|own| {
            let fits = |length: &u64| {
                let all = held.iter().sum::<u64>() + length;
                let client = if own == 0 { 0 } else { held[own] + length + 1 };
                let usage = Usage { more: MIB, client: client * MIB, all: (all + 1) * MIB };
                Disk { free: (free - all) * MIB, size: 6000 * MIB }.has_room(length * MIB, usage)
            };
            let length = (0..free).take_while(fits).count() as u64;
            held[own] += length;
            length
        })
    }

    #[test]
    fn a_client_gets_half_of_what_is_free_before_evictions() {
        assert_eq!(taken(5400, [1, 2]), [2233, 1117]);
        assert_eq!(taken(1200, [1]), [133]);
        assert_eq!(taken(5400, [0]), [4467]);
    }

    #[test]
    fn further_uploads_get_enough_to_be_streamed() {
        assert_eq!(taken(5400, [1, 1]), [2233, 1]);
        assert_eq!(taken(5400, [0, 1]), [4467, 1]);
        assert_eq!(taken(600, [1, 1, 2]), [16, 1, 7]);
    }

    #[test]
    fn the_reserve_of_the_store_stays() {
        assert_eq!(taken(305, [1, 2]), [4, 0]);
    }
}
