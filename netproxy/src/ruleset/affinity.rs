//! Clients' session affinity, which outlives the table.
//!
//! A new process replaces the table. Before that it reads which endpoint each slot has and which
//! clients have affinity to it, so that clients stay where they are.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt::Write,
    net::IpAddr,
};

use kontiki_json::Value;

use super::{
    names::{Group, Key, Map},
    structure::TABLE,
};
use crate::{
    command::{self, Error},
    plan::{Endpoint, Frontend, Protocol, Slots},
};

/// The timeout of a set's elements in seconds. Elements with the same timeout are listed without it.
pub(super) const SET_TIMEOUT: u64 = 10_800;

/// The maximum number of elements in one command of a transaction.
const ELEMENTS_PER_COMMAND: usize = 500;

/// What the kernel's table knows of clients.
#[derive(Debug, Default)]
pub struct Affinities {
    slots: HashMap<(Group, Frontend), BTreeMap<u16, Endpoint>>,
    clients: Vec<Client>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Client {
    group: Group,
    slot: u16,
    frontend: Frontend,
    address: IpAddr,
    /// Seconds without connections after which the affinity ends.
    timeout: u64,
    /// Seconds until then.
    expires: u64,
}

impl Affinities {
    /// Reads the affinities from the kernel. There are none if the table does not exist.
    pub async fn read() -> Result<Affinities, Error> {
        // Without `-t` this would list the elements of all sets.
        let Ok(sets) = command::run("nft", &["-j", "-t", "list", "sets", "inet"], "").await else {
            return Ok(Affinities::default());
        };
        let mut found = Affinities::default();
        for (name, group, slot) in affinity_sets(&sets) {
            let set = list("set", &name).await?;
            found.clients.extend(clients(&set, group, slot));
        }
        let slots: BTreeSet<(Group, u16)> =
            found.clients.iter().map(|client| (client.group, client.slot)).collect();
        let frontends: BTreeSet<(Group, Frontend)> =
            found.clients.iter().map(|client| (client.group, client.frontend)).collect();
        for (group, slot) in slots {
            let map = list("map", &Map::Endpoint(group, slot).to_string()).await?;
            for (frontend, endpoint) in endpoints(&map, group) {
                if frontends.contains(&(group, frontend)) {
                    found.slots.entry((group, frontend)).or_default().insert(slot, endpoint);
                }
            }
        }
        Ok(found)
    }

    /// The slots that a frontend had.
    pub(super) fn slots(&self, group: Group, frontend: Frontend) -> Option<Slots> {
        self.slots.get(&(group, frontend)).map(Slots::from_endpoints)
    }

    /// The commands that restore the clients of endpoints which still have their slots.
    pub(super) fn commands(
        &self,
        endpoint_at: impl Fn(Group, u16, Frontend) -> Option<Endpoint>,
    ) -> String {
        let mut sets: BTreeMap<(Group, u16), Vec<String>> = BTreeMap::new();
        for client in &self.clients {
            let Client { group, slot, frontend, address, timeout, expires } = client;
            let had = self.slots.get(&(*group, *frontend)).and_then(|slots| slots.get(slot));
            if had.is_some() && endpoint_at(*group, *slot, *frontend).as_ref() == had {
                let key = Key::Frontend(*frontend);
                let element = format!("{address} . {key} timeout {timeout}s expires {expires}s");
                sets.entry((*group, *slot)).or_default().push(element);
            }
        }
        let mut text = String::new();
        for ((group, slot), elements) in sets {
            for some in elements.chunks(ELEMENTS_PER_COMMAND) {
                let elements = some.join(", ");
                let _ =
                    writeln!(text, "add element {TABLE} {group}_affinity{slot} {{ {elements} }}");
            }
        }
        text
    }
}

async fn list(kind: &str, name: &str) -> Result<String, Error> {
    // Without `-p`, protocols are names or numbers, depending on the host's `/etc/protocols`.
    let words: Vec<&str> = ["-j", "-p", "list", kind].into_iter().chain(TABLE.split(' ')).collect();
    command::run("nft", &[&words[..], &[name]].concat(), "").await
}

/// The objects in the output of `nft -j list`.
fn objects(json: &str, kind: &'static str) -> Vec<Value> {
    let mut listing: Value = serde_json::from_str(json).unwrap_or_default();
    let Some(entries) = listing["nftables"].as_array_mut() else { return Vec::new() };
    entries.iter_mut().filter_map(|entry| entry.get_mut(kind).map(Value::take)).collect()
}

/// The sets of clients, by name.
fn affinity_sets(json: &str) -> Vec<(String, Group, u16)> {
    let sets = objects(json, "set").into_iter().filter(|set| {
        let family = set["family"].as_str().unwrap_or_default();
        format!("{family} {}", set["table"].as_str().unwrap_or_default()) == TABLE
    });
    let named = sets.filter_map(|set| {
        let name = set["name"].as_str()?;
        let (group, slot) = name.split_once("_affinity")?;
        let group = Group::all().find(|one| one.to_string() == group)?;
        Some((name.to_owned(), group, slot.parse().ok()?))
    });
    named.collect()
}

/// The clients in one set.
fn clients(json: &str, group: Group, slot: u16) -> Vec<Client> {
    let elements = objects(json, "set").into_iter().flat_map(|mut set| match set["elem"].take() {
        Value::Array(elements) => elements,
        _ => Vec::new(),
    });
    let client = |element: Value| {
        let element = &element["elem"];
        let (address, key) = element["val"]["concat"].as_array()?.split_first()?;
        let timeout = element["timeout"].as_u64().unwrap_or(SET_TIMEOUT);
        Some(Client {
            group,
            slot,
            frontend: frontend(group, key)?,
            address: address.as_str()?.parse().ok()?,
            timeout,
            // Rounded down by nft.
            expires: timeout.min(element["expires"].as_u64()? + 1),
        })
    };
    elements.filter_map(client).collect()
}

/// The endpoints in the map of one slot.
fn endpoints(json: &str, group: Group) -> Vec<(Frontend, Endpoint)> {
    let elements = objects(json, "map").into_iter().flat_map(|mut map| match map["elem"].take() {
        Value::Array(elements) => elements,
        _ => Vec::new(),
    });
    let endpoint = |element: Value| {
        let endpoint = element[1]["concat"].as_array()?;
        let address = endpoint.first()?.as_str()?.parse().ok()?;
        let port = u16::try_from(endpoint.get(1)?.as_u64()?).ok()?;
        Some((frontend(group, element[0]["concat"].as_array()?)?, Endpoint { address, port }))
    };
    elements.filter_map(endpoint).collect()
}

fn frontend(group: Group, key: &[Value]) -> Option<Frontend> {
    let (address, [protocol, port]) = key.split_last_chunk()?;
    let protocol = Protocol::from_number(u8::try_from(protocol.as_u64()?).ok()?)?;
    let port = u16::try_from(port.as_u64()?).ok()?;
    match address {
        [] if group.is_node_port => {
            Some(Frontend::NodePort { family: group.family, protocol, port })
        }
        [address] if !group.is_node_port => {
            Some(Frontend::Address { address: address.as_str()?.parse().ok()?, protocol, port })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{ClientScope, Family};

    const SERVICE: Group =
        Group { is_node_port: false, scope: ClientScope::All, family: Family::V4 };
    const NODE_PORT: Group =
        Group { is_node_port: true, scope: ClientScope::Cluster, family: Family::V6 };

    fn listed(kind: &str, name: &str, elements: &str) -> String {
        format!(
            r#"{{"nftables": [{{"metainfo": {{"version": "1.0.6"}}}}, {{"{kind}": {{
                "family": "inet", "name": "{name}", "table": "kontiki", "elem": [{elements}]}}}}]}}"#
        )
    }

    #[test]
    fn sets_of_clients_are_found_by_name() {
        let names = ["svc4_affinity0", "cnode6_affinity12", "pods4", "nodes4", "svc5_affinity1"];
        for (name, expected) in names.into_iter().zip([Some((SERVICE, 0)), Some((NODE_PORT, 12))]) {
            let found = affinity_sets(&listed("set", name, ""));
            let expected: Vec<_> =
                expected.into_iter().map(|(group, slot)| (name.to_owned(), group, slot)).collect();
            assert_eq!(found, expected, "{name}");
        }
        let other = listed("set", "svc4_affinity0", "").replace("kontiki", "other");
        assert_eq!(affinity_sets(&other), []);
        assert_eq!(affinity_sets("nonsense"), []);
    }

    #[test]
    fn clients_return_to_endpoints_that_kept_their_slot() {
        let client = |client: &str, more: &str| {
            format!(
                r#"{{"elem": {{"val": {{"concat": ["{client}", "10.43.0.1", 6, 80]}}{more}}}}}"#
            )
        };
        let elements = [
            client("192.0.2.1", r#", "timeout": 30, "expires": 7"#),
            client("192.0.2.2", r#", "expires": 10800"#),
        ];
        let clients = clients(&listed("set", "svc4_affinity1", &elements.join(",")), SERVICE, 1);
        let map = r#"[{"concat": ["10.43.0.1", 6, 80]}, {"concat": ["10.42.1.2", 8080]}]"#;
        let endpoints = endpoints(&listed("map", "svc4_ep1", map), SERVICE);
        let [(frontend, endpoint)] = endpoints[..] else { panic!("{endpoints:?}") };
        let slots = [((SERVICE, frontend), [(1, endpoint)].into())].into();
        let affinities = Affinities { slots, clients };
        expect_test::expect![[r#"
            add element inet kontiki svc4_affinity1 { 192.0.2.1 . 10.43.0.1 . tcp . 80 timeout 30s expires 8s, 192.0.2.2 . 10.43.0.1 . tcp . 80 timeout 10800s expires 10800s }
        "#]]
        .assert_eq(&affinities.commands(|_, _, _| Some(endpoint)));
        let other = Endpoint { port: 1, ..endpoint };
        assert_eq!(affinities.commands(|_, _, _| Some(other)), "");
        assert_eq!(affinities.commands(|_, _, _| None), "");
    }
}
