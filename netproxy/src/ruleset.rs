//! The node's nftables table and the transactions that change it.
//!
//! One table, `inet kontiki`, whose size in chains does not depend on the number of services. A
//! packet is looked up by (address, protocol, port) in a map, which leads to a chain for a number
//! of endpoints. Services with the same number share the chain. It picks a slot at random, and the
//! slot's map has the endpoint for the same key:
//!
//! ```text
//!   svc4        10.43.0.1 . tcp . 80 : goto svc4_o_3      svc4_o_3   mark for masquerade?; random of 3
//!   svc4_ep0    10.43.0.1 . tcp . 80 : 10.42.1.2 . 8080   svc4_slot0 dnat to @svc4_ep0
//!   svc4_ep1    10.43.0.1 . tcp . 80 : 10.42.2.2 . 8080   ...
//! ```
//!
//! So a change of a service changes a few map elements in one transaction. Names consist of a group
//! (`svc`, `node`, with the prefix `c` for clients inside the cluster) and the address family. Only
//! one bit of the packet mark is used, for masquerade.

mod affinity;
mod names;
mod structure;
mod table;
mod transaction;

pub use self::{
    affinity::Affinities,
    names::{Chain, Group, Key, Map, Value},
    structure::{MASQUERADE_BIT, Networks, TABLE},
    table::{Changes, Flow, Table},
    transaction::{Error, Transaction},
};
