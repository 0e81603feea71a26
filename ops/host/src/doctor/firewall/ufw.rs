//! Finds the ports that ufw blocks. The node itself lets pod traffic through ufw.

use super::{Finding, Port, Traffic, includes, output};

/// Checks ufw's rules as iptables lists them, because there application profiles are resolved to
/// ports.
pub(super) fn check(traffic: &Traffic) -> Option<Finding> {
    let is_ipv6 = traffic.pods.first().is_some_and(|range| range.addr().is_ipv6());
    let program = if is_ipv6 { "ip6tables" } else { "iptables" };
    judge(traffic, &output(program, &["-w", "5", "-S"])?.replace("ufw6-", "ufw-"))
}

fn judge(traffic: &Traffic, listed: &str) -> Option<Finding> {
    if !listed.contains("-P INPUT DROP") || !listed.contains("-j ufw-user-input") {
        return None;
    }
    let rules = || listed.lines().filter_map(|line| line.strip_prefix("-A ufw-user-input "));
    traffic.closed_ports(
        "ufw",
        |port| rules().any(|rule| opens(traffic, rule, port)),
        |ports| format!("ufw allow {}", ports.join(" && ufw allow ").replace('-', ":")),
    )
}

/// Whether a rule opens a port. If the rule lists sources, they are assumed to be the other nodes.
fn opens(traffic: &Traffic, rule: &str, (number, protocol): Port) -> bool {
    let value = |option: &str| rule.split(' ').skip_while(|word| *word != option).nth(1);
    let ports = value("--dport").or(value("--dports"));
    matches!(value("-j"), Some("ACCEPT" | "ufw-user-limit-accept"))
        && value("-p").is_none_or(|named| named == protocol)
        && value("-s").is_none_or(|source| !traffic.is_of_pods(source))
        && value("-i").zip(traffic.uplink.as_deref()).is_none_or(|(named, own)| named == own)
        && ports.is_none_or(|ports| ports.split(',').any(|range| includes(range, number)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::report::remedies;

    #[test]
    fn node_with_a_copy_needs_the_whole_range() {
        let traffic = Traffic { has_copies: true, ..Traffic::default() };
        for (ports, expected) in [("23700", "ufw allow 23700:23999/tcp"), ("23700:23999", "")] {
            let listed = format!(
                "-P INPUT DROP\n-j ufw-user-input\n-A ufw-user-input --dport {ports} -j ACCEPT"
            );
            assert_eq!(remedies(judge(&traffic, &listed).as_slice()), expected);
        }
    }

    #[test]
    fn closed_ports_get_their_commands() {
        let both = "ufw allow 6443/tcp && ufw allow 8472/udp";
        for (policy, rule, expected) in [
            ("DROP", "-p tcp -m tcp --dport 22 -j ACCEPT", both),
            ("ACCEPT", "-p tcp -m tcp --dport 22 -j ACCEPT", ""),
            ("DROP", "-p tcp -m tcp --dport 6443 -j DROP", both),
            ("DROP", "-p tcp -m multiport --dports 22,6000:9000 -j ACCEPT", "ufw allow 8472/udp"),
            ("DROP", "-s 10.9.0.0/24 -j ACCEPT", ""),
            ("DROP", "-s 10.42.0.0/16 -j ACCEPT", both),
            ("DROP", "-i eth0 -j ACCEPT", ""),
            ("DROP", "-i eth7 -j ACCEPT", both),
        ] {
            let listed = format!(
                "-P INPUT {policy}\n-A ufw-before-input -j ufw-user-input\n-A ufw-user-input {rule}"
            );
            assert_eq!(
                remedies(judge(&Traffic::example(), &listed).as_slice()),
                expected,
                "{rule}"
            );
        }
    }
}
