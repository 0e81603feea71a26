//! Names with fixed addresses, in the format of `/etc/hosts`.

use std::{
    collections::{HashMap, HashSet},
    net::IpAddr,
};

use hickory_proto::rr::Name;

use crate::{Problem, parse_host};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hosts {
    addresses: HashMap<Name, Vec<IpAddr>>,
    names: HashMap<IpAddr, Vec<Name>>,
}

impl Hosts {
    pub(crate) fn parse(text: &str) -> Result<Hosts, Problem> {
        let mut hosts = Hosts::default();
        let mut seen = HashSet::new();
        // A line may end with LF, CRLF or a bare CR.
        for (index, line) in text.lines().flat_map(|line| line.split('\r')).enumerate() {
            let content = line.split_once('#').map_or(line, |(content, _)| content);
            let mut words = content.split_whitespace().peekable();
            let Some(first) = words.next() else { continue };
            let address = first.parse::<IpAddr>().ok().filter(|_| words.peek().is_some());
            let address = address.ok_or_else(|| Problem::HostLine(index + 1, first.to_owned()))?;
            for word in words {
                let name = parse_host(word)?;
                if seen.insert((address, name.clone())) {
                    hosts.addresses.entry(name.clone()).or_default().push(address);
                    hosts.names.entry(address).or_default().push(name);
                }
            }
        }
        Ok(hosts)
    }

    pub fn addresses(&self, name: &Name) -> Option<&[IpAddr]> {
        self.addresses.get(name).map(Vec::as_slice)
    }

    /// Returns the names of an address, in the order of the file.
    pub fn names(&self, address: IpAddr) -> Option<&[Name]> {
        self.names.get(&address).map(Vec::as_slice)
    }
}
