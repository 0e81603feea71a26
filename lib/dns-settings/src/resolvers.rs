//! Which resolvers answer for names outside the cluster, in the format of kube-dns.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use hickory_proto::rr::Name;

use crate::{Problem, parse_domain};

const PORT: u16 = 53;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resolvers {
    /// The resolvers of each stub domain.
    pub(crate) domains: Vec<(Name, Vec<SocketAddr>)>,
    /// The resolvers for all other names; empty if the node's own resolvers answer.
    pub(crate) others: Vec<SocketAddr>,
}

impl Resolvers {
    /// The resolvers for a name: those of the longest domain that contains it. `None` if the node's
    /// resolvers answer.
    pub fn for_name(&self, name: &Name) -> Option<&[SocketAddr]> {
        let domains = self.domains.iter().filter(|(domain, _)| domain.zone_of(name));
        let longest = domains.max_by_key(|(domain, _)| domain.num_labels());
        let others = Some(&self.others).filter(|others| !others.is_empty());
        longest.map(|(_, servers)| servers).or(others).map(Vec::as_slice)
    }
}

pub(crate) fn parse_domains(text: &str) -> Result<Vec<(Name, Vec<SocketAddr>)>, Problem> {
    let example = r#"{"corp.example": ["10.1.0.53"]}"#;
    let domains: BTreeMap<String, Vec<String>> =
        serde_json::from_str(text).map_err(|error| Problem::Json { error, example })?;
    let mut parsed = Vec::new();
    for (domain, servers) in domains {
        let name = parse_domain(&domain)?;
        if name.is_root() || servers.is_empty() {
            return Err(Problem::Incomplete(domain));
        }
        parsed.push((name, parse_addresses(&servers)?));
    }
    Ok(parsed)
}

pub(crate) fn parse_list(text: &str) -> Result<Vec<SocketAddr>, Problem> {
    let example = r#"["192.0.2.53"]"#;
    let servers: Vec<String> =
        serde_json::from_str(text).map_err(|error| Problem::Json { error, example })?;
    parse_addresses(&servers)
}

fn parse_addresses(texts: &[String]) -> Result<Vec<SocketAddr>, Problem> {
    let parse = |text: &String| {
        let address = text.parse::<IpAddr>().map(|address| SocketAddr::new(address, PORT));
        address.or_else(|_| text.parse()).map_err(|_| Problem::Address(text.clone()))
    };
    texts.iter().map(parse).collect()
}
