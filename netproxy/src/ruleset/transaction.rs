//! A transaction of the table, and its two ways to the kernel.

use std::{collections::BTreeMap, io, net::IpAddr};

use super::{
    names::{Key, Map, Value},
    structure::TABLE,
};
use crate::{
    command,
    nftables::{Batch, Data, Netlink},
    plan::{Frontend, Protocol},
};

/// Why a transaction failed. It has changed nothing then.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// `nft` failed.
    #[error(transparent)]
    Nft(#[from] command::Error),
    /// The kernel refused a batch.
    #[error("cannot change elements of the nftables table {TABLE}")]
    Netlink(#[from] io::Error),
}

/// Changes that the kernel makes all at once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transaction {
    /// For `nft -f -`; empty if there is nothing to do.
    pub text: String,
    /// The transaction as netlink messages, if it only changes some elements.
    pub batch: Option<Batch>,
}

impl Transaction {
    /// Sends it to the kernel.
    pub async fn commit(self, netlink: &mut Netlink) -> Result<(), Error> {
        match self.batch {
            _ if self.text.is_empty() => {}
            Some(batch) => netlink.commit(batch).await?,
            None => drop(command::run("nft", &["-f", "-"], &self.text).await?),
        }
        Ok(())
    }
}

/// Removed and added elements. A changed element is both.
#[derive(Debug, Default)]
pub(super) struct Difference {
    pub(super) removed: BTreeMap<Map, Vec<Key>>,
    pub(super) added: BTreeMap<Map, Vec<(Key, Value)>>,
}

impl Difference {
    /// Encodes the difference as a netlink batch. Returns `None` if it is too large or has ranges,
    /// whose encoding depends on the kernel.
    pub(super) fn batch(&self) -> Option<Batch> {
        let sizes = self.removed.values().map(Vec::len).chain(self.added.values().map(Vec::len));
        if sizes.sum::<usize>() > Batch::ELEMENTS_MAX {
            return None;
        }
        let mut batch = Batch::new(TABLE);
        for (map, keys) in &self.removed {
            for key in keys {
                batch.delete(&map.to_string(), &key_bytes(*key)?);
            }
        }
        for (map, elements) in &self.added {
            for (key, value) in elements {
                batch.add(&map.to_string(), &key_bytes(*key)?, data(*value).as_ref());
            }
        }
        Some(batch)
    }
}

fn key_bytes(key: Key) -> Option<Vec<u8>> {
    Some(match key {
        Key::Frontend(Frontend::Address { address, protocol, port }) => {
            [address_bytes(address), protocol_bytes(protocol), port_bytes(port)].concat()
        }
        Key::Frontend(Frontend::NodePort { protocol, port, .. }) => {
            [protocol_bytes(protocol), port_bytes(port)].concat()
        }
        Key::Address(address) => address_bytes(address),
        Key::AddressPair(address) => address_bytes(address).repeat(2),
        Key::Source(..) => return None,
    })
}

fn data(value: Value) -> Option<Data> {
    match value {
        Value::Member => None,
        Value::Goto(chain) => Some(Data::Goto(chain.to_string())),
        Value::Endpoint(to) => {
            Some(Data::Value([address_bytes(to.address), port_bytes(to.port)].concat()))
        }
    }
}

fn address_bytes(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

fn protocol_bytes(protocol: Protocol) -> Vec<u8> {
    vec![protocol.number(), 0, 0, 0]
}

fn port_bytes(port: u16) -> Vec<u8> {
    [port.to_be_bytes(), [0; 2]].concat()
}
