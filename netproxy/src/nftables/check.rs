//! Notices when another program removes, empties or replaces a table. The reload of a firewall often
//! flushes all tables, and a file that was saved with `nft list ruleset` brings old ones back.

use std::{io, time::Duration};

use tokio::time::{Instant, sleep_until};

use super::{Netlink, message::Query};

/// The interval between checks. Polling is cheaper than notifications, because the kernel would send
/// an event for every changed element.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stamp {
    /// The kernel never gives a later table the same handle.
    handle: Option<u64>,
    rules: Option<u64>,
}

impl Stamp {
    const MISSING: Stamp = Stamp { handle: None, rules: None };
}

/// Compares a table with what it was after its writer last replaced or removed it.
#[derive(Debug)]
pub struct TableCheck {
    table: &'static str,
    chain: &'static str,
    netlink: Netlink,
    next_check: Instant,
    expected: Option<Stamp>,
}

impl TableCheck {
    /// Takes a table of the family `inet`, named as in `nft`, and one of its base chains that always
    /// has rules, which change only with the whole table.
    pub fn new(table: &'static str, chain: &'static str) -> TableCheck {
        let netlink = Netlink::default();
        TableCheck { table, chain, netlink, next_check: Instant::now(), expected: None }
    }

    /// Says that the whole table was written. After a partial write this would hide a replacement.
    pub fn written(&mut self) {
        // A table that is gone or empty already must not pass for the one that was written.
        let with_rules = |found: Stamp| Stamp { rules: found.rules.max(Some(1)), ..found };
        self.expected = Some(with_rules(self.read().unwrap_or(Stamp::MISSING)));
    }

    /// Says that the table should not exist.
    pub(crate) fn removed(&mut self) {
        self.expected = Some(Stamp::MISSING);
    }

    /// Whether the table is known not to exist.
    pub(crate) fn is_missing(&mut self) -> bool {
        self.read().is_ok_and(|found| found == Stamp::MISSING)
    }

    /// Returns true once if another program has changed the table.
    pub(crate) fn take_change(&mut self) -> bool {
        let Some(expected) = self.expected else { return false };
        let has_changed = self.read().is_ok_and(|found| found != expected);
        if has_changed {
            self.expected = None;
            tracing::warn!(
                "another program has removed or changed the nftables table {}",
                self.table
            );
        }
        has_changed
    }

    /// Returns when another program has changed the table. Cancel safe.
    pub async fn changed(&mut self) {
        loop {
            sleep_until(self.next_check).await;
            self.next_check = Instant::now() + CHECK_INTERVAL;
            if self.take_change() {
                return;
            }
        }
    }

    fn read(&mut self) -> io::Result<Stamp> {
        Ok(Stamp {
            handle: self.netlink.number(&Query::table_handle(self.table))?,
            rules: self.netlink.number(&Query::rule_count(self.table, self.chain))?,
        })
    }
}
