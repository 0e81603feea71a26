//! Keeps Services and host ports from the ports of replicated volumes, on a node that has a copy.
//!
//! DRBD listens only while it connects, and checks its peer only at the start. A pod that got its
//! connections could keep the copies apart, or relay their traffic and alter it.

use std::time::Duration;

use kontiki_api::replicated_volumes::PORTS;
use kontiki_base::{backoff::Backoff, errors::error_chain};
use tokio::{
    sync::{Mutex, Notify},
    time::sleep,
};

use crate::{
    command::Error,
    nftables::{CHECK_INTERVAL, TableCheck, add_chain},
    tables::{COPY_PORTS as TABLE, POD_NETWORK},
};

#[derive(Debug, Default)]
pub struct CopyPorts {
    /// The check of the table, once it has been written.
    table: Mutex<Option<TableCheck>>,
    wanted: Notify,
}

impl CopyPorts {
    /// Writes the table, unless it is intact. It stays until a reboot. Cancel safe.
    pub async fn reserve(&self) -> Result<(), Error> {
        self.wanted.notify_one();
        let mut table = self.table.lock().await;
        if table.as_mut().is_none_or(TableCheck::take_change) {
            *table = None;
            let mut check = TableCheck::new(TABLE, "prerouting");
            check.replace(&text()).await?;
            *table = Some(check);
        }
        Ok(())
    }

    /// From the first reservation on, writes the table again when another program has changed it.
    pub async fn restore_periodically(&self) {
        self.wanted.notified().await;
        let mut backoff = Backoff::new(CHECK_INTERVAL, Duration::from_secs(30));
        loop {
            if let Err(error) = self.reserve().await {
                backoff.failed("write the rules of copies' ports", error_chain(&error)).await;
            } else {
                backoff.reset();
                sleep(CHECK_INTERVAL).await;
            }
        }
    }
}

/// Returns whether the rules of the pod network exist, which send the traffic through WireGuard.
pub fn has_pod_network() -> bool {
    !TableCheck::new(POD_NETWORK, "forward").is_missing()
}

/// Matches the TCP packets whose `dport` or `sport` is that of a copy.
pub(crate) fn matching(end: &str) -> String {
    format!("tcp {end} {}-{}", PORTS.start(), PORTS.end())
}

/// The first translation of a connection is its only one, so these translate it to itself.
fn text() -> String {
    let to_copy = matching("dport");
    let pin = |condition: &str| {
        ["ip", "ip6"].map(|ip| format!("{to_copy} {condition} dnat {ip} to {ip} daddr"))
    };
    let chain = |hook: &str, rules: &[String]| {
        let head = format!("type nat hook {hook} priority -150; policy accept;");
        add_chain(TABLE, hook, Some(&head), rules)
    };
    // Only the kernel's own sockets have no owner, so programs still reach Services on these ports.
    let mut outgoing = vec![format!("meta skuid 0-{} return", u32::MAX)];
    outgoing.extend(pin(""));
    let chains = [chain("prerouting", &pin("fib daddr type local")), chain("output", &outgoing)];
    format!("add table {TABLE}\ndelete table {TABLE}\nadd table {TABLE}\n{}\n", chains.join("\n"))
}
