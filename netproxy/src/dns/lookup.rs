//! Looks a name up in all that a node knows, and follows aliases. Pure.
//!
//! The user's hosts come first, then the user's rewrites, the cluster's zone, and the nodes.

use std::net::IpAddr;

use hickory_proto::rr::{
    Name, RData, Record, RecordType,
    rdata::{CNAME, PTR},
};
use kontiki_dns_settings::Settings;

use super::zone::{Resolution, Zone, address_data, record, reverse_address};
use crate::{observed::State, routes};

/// A longer chain of aliases is taken for a loop.
const ALIASES_MAX: usize = 10;
/// A list of blocked names gives thousands of names to one address.
const REVERSE_NAMES_MAX: usize = 32;

pub(super) struct Lookup {
    /// The CNAME records that lead from the question to `name`.
    pub(super) aliases: Vec<Record>,
    pub(super) name: Name,
    /// What is known about `name`. It is never an alias.
    pub(super) resolution: Resolution,
}

pub(super) fn look_up(
    zone: &Zone,
    settings: &Settings,
    state: &State,
    question: &Name,
    kind: RecordType,
) -> Lookup {
    let mut aliases = Vec::new();
    let mut name = question.clone();
    let mut is_rewritten = false;
    while aliases.len() <= ALIASES_MAX {
        if let Some(records) = host_records(settings, &name, kind) {
            return Lookup { aliases, name, resolution: Resolution::Records(records) };
        }
        // The target of a rewrite is not rewritten, because it may match the same rule again.
        let rewritten = if is_rewritten { None } else { settings.rewrites.apply(&name) };
        is_rewritten = rewritten.is_some();
        let found = rewritten.map_or_else(|| zone.resolve(state, &name, kind), Resolution::Alias);
        let resolution = match found {
            Resolution::Alias(target) => {
                let alias = record(&name, RData::CNAME(CNAME(target.clone())));
                if kind != RecordType::CNAME {
                    aliases.push(alias);
                    name = target;
                    continue;
                }
                Resolution::Records(vec![alias])
            }
            // A node chooses its own name, and one with dots could hide a public name.
            Resolution::NotInZone if name.num_labels() == 1 => {
                node_records(state, &name, kind).map_or(Resolution::NotInZone, Resolution::Records)
            }
            other => other,
        };
        return Lookup { aliases, name, resolution };
    }
    Lookup { aliases: Vec::new(), name: question.clone(), resolution: Resolution::NoData }
}

/// Returns the addresses of the node with this name, if the query asks for addresses.
fn node_records(state: &State, name: &Name, kind: RecordType) -> Option<Vec<Record>> {
    if !kind.is_ip_addr() || name.is_localhost() {
        return None;
    }
    let node = state.node(name.to_lowercase().to_ascii().trim_end_matches('.'))?;
    Some(address_records(name, &routes::internal_addresses(node), kind))
}

fn host_records(settings: &Settings, name: &Name, kind: RecordType) -> Option<Vec<Record>> {
    if kind != RecordType::PTR {
        return Some(address_records(name, settings.hosts.addresses(name)?, kind));
    }
    let hosts = settings.hosts.names(reverse_address(name)?)?.iter().take(REVERSE_NAMES_MAX);
    Some(hosts.map(|host| record(name, RData::PTR(PTR(host.clone())))).collect())
}

fn address_records(name: &Name, addresses: &[IpAddr], kind: RecordType) -> Vec<Record> {
    let data = addresses.iter().copied().map(address_data);
    data.filter(|data| data.record_type() == kind).map(|data| record(name, data)).collect()
}
