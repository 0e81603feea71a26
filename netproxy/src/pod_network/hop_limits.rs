//! Lets other nodes tell this node's proxy from all else that arrives with the node's address:
//! masqueraded clients of Services, pods in the host's network, and the node's other programs.
//!
//! Only this node knows the difference, so it lowers the hop limit of all those others, whichever
//! they chose. Routes and tunnels carry a hop limit, and no router raises it. Marking the others
//! instead of the proxy keeps the proxies of release 0.4.0 admitted, which send with 64.

use kontiki_api::ingress::PROXY_HOP_LIMIT;

use super::rules::chain;

/// The highest hop limit with which anything but the proxy is sent to a pod from a node's address.
pub(crate) const OTHERS_HOP_LIMIT: u32 = 32;

/// The bit of the connection mark for connections that the node's other programs have opened.
const OTHER_PROGRAM: u32 = 0x800;

/// Returns the commands that add the chain to the table of the pod network.
pub(super) fn text() -> String {
    let rules = [("ip", 4, "ttl"), ("ip6", 6, "hoplimit")].map(|(ip, digit, field)| {
        let sent =
            format!("{ip} saddr @nodes{digit} {ip} daddr @pods{digit} ct direction original");
        let limit = format!("{ip} {field}");
        let lower = format!("{limit} > {OTHERS_HOP_LIMIT} {limit} set {OTHERS_HOP_LIMIT}");
        [
            // Only forwarded packets have an incoming interface.
            format!("{sent} meta iif != 0 {lower} accept"),
            // The first packet decides, because the kernel sends the last ones of the proxy's
            // connections with the system's hop limit.
            format!(
                "{sent} ct state new {limit} != {PROXY_HOP_LIMIT} \
                 ct mark set ct mark | {OTHER_PROGRAM:#x}"
            ),
            format!("{sent} ct mark & {OTHER_PROGRAM:#x} != 0 {lower}"),
        ]
    });
    // After nat, which gives masqueraded packets the node's address.
    chain("hop-limits", "filter", "postrouting", "110", &rules.concat())
}
