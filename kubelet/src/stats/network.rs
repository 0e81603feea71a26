//! Traffic of network interfaces, from `/proc/PID/net/dev`.

use std::fs;

/// Devices that carry no traffic of their own, or that of a pod; cAdvisor leaves them out too.
const IGNORED: [&str; 4] = ["lo", "veth", "docker", "nerdctl"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub(crate) bytes: u64,
    pub(crate) packets: u64,
    pub(crate) errors: u64,
    pub(crate) dropped: u64,
}

/// An interface with its traffic since it was created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Interface {
    pub(crate) name: String,
    pub(crate) received: Traffic,
    pub(crate) sent: Traffic,
}

pub(super) fn read(process: &str) -> Vec<Interface> {
    parse(&fs::read_to_string(format!("/proc/{process}/net/dev")).unwrap_or_default())
}

fn parse(text: &str) -> Vec<Interface> {
    let interfaces = text.lines().filter_map(|line| {
        let (name, numbers) = line.split_once(':')?;
        let numbers: Vec<u64> =
            numbers.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        // Each direction has eight columns.
        let traffic = |first: usize| {
            let [bytes, packets, errors, dropped] = *numbers.get(first..first + 4)? else {
                return None;
            };
            Some(Traffic { bytes, packets, errors, dropped })
        };
        Some(Interface { name: name.trim().to_owned(), received: traffic(0)?, sent: traffic(8)? })
    });
    interfaces.filter(|one| !IGNORED.iter().any(|prefix| one.name.starts_with(prefix))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_of_interfaces_is_parsed() {
        let text = "Inter-|   Receive                            |  Transmit\n \
                    face |bytes packets errs drop fifo frame compressed multicast|bytes packets\n    \
                    lo: 9 9 9 9 0 0 0 0 9 9 9 9 0 0 0 0\n  \
                    eth0: 1 2 3 4 0 0 0 0 5 6 7 8 0 0 0 0\n";
        let traffic = |bytes, packets, errors, dropped| Traffic { bytes, packets, errors, dropped };
        let eth0 = Interface {
            name: "eth0".to_owned(),
            received: traffic(1, 2, 3, 4),
            sent: traffic(5, 6, 7, 8),
        };
        assert_eq!(parse(text), [eth0]);
    }
}
