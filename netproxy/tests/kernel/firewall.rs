//! The administrator's own nftables rules.

use kontiki_netproxy::firewall::Firewall;

use crate::world::{World, inside, nft, shell};

#[test]
fn named_commands_open_chains_that_drop() {
    inside(|| {
        let world = World::new();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let pods = ["10.42.0.0/16", "fd42::/64"].map(|range| range.parse().unwrap());
        let firewall = Firewall::new(pods.to_vec(), vec![[10, 43, 0, 10].into()]);
        for (table, policy) in [("inet own", "drop"), ("ip own", "drop"), ("inet open", "accept")] {
            for hook in ["input", "forward", "output"] {
                let head = format!("type filter hook {hook} priority 0; policy {policy};");
                nft(&format!("add table {table}; add chain {table} {hook} {{ {head} }}"));
            }
        }
        let flow = world.open_flow("pod1", "10.42.0.3:8080");
        assert!(flow.ask().is_err());
        let closed = runtime.block_on(firewall.closed_chains());
        assert_eq!(closed.len(), 6, "{closed:?}");
        for chain in closed {
            shell(&chain.command);
        }
        assert_eq!(flow.ask().unwrap().pod, "pod2");
        let closed = runtime.block_on(firewall.closed_chains());
        assert!(closed.is_empty(), "{closed:?}");
    });
}
