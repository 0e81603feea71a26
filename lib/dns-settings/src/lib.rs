//! The ConfigMap `kube-dns`, with which users add names and resolvers to the cluster's DNS. The API
//! server checks it, and nodes follow it.
//!
//! ```yaml
//! hosts: |                # in the format of /etc/hosts
//!   192.168.7.20 nas.home.example
//! rewrites: |             # names that stand for other names
//!   {"git.example.org": "gitea.git.svc.cluster.local"}
//! stubDomains: |          # resolvers of some domains
//!   {"corp.example": ["10.1.0.53", "10.2.0.53:5353"]}
//! upstreamNameservers: |  # for all other names, in place of the node's resolvers
//!   ["192.0.2.53"]
//! ```

mod hosts;
mod resolvers;
mod rewrites;

use std::collections::BTreeMap;

use hickory_proto::rr::Name;

pub use self::{hosts::Hosts, resolvers::Resolvers, rewrites::Rewrites};

pub const NAMESPACE: &str = "kube-system";
pub const NAME: &str = "kube-dns";
/// All keys of the ConfigMap that have an effect.
pub const KEYS: [&str; 4] = ["hosts", "rewrites", "stubDomains", "upstreamNameservers"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    pub hosts: Hosts,
    pub rewrites: Rewrites,
    pub resolvers: Resolvers,
}

/// Why the ConfigMap cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{key}: {problem}")]
pub struct ParseError {
    pub key: &'static str,
    pub problem: Problem,
}

/// What is wrong with the value of a key.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    #[error("{error}; write JSON such as {example}")]
    Json { error: serde_json::Error, example: &'static str },
    #[error("{0:?} is not a domain")]
    Domain(String),
    #[error("{0:?} needs a name and a resolver")]
    Incomplete(String),
    #[error("{0:?} is not an address, with or without a port")]
    Address(String),
    #[error("line {0} begins with {1:?}; write an address, and then its names")]
    HostLine(usize, String),
    #[error(
        "{0:?} cannot have this `*`; a rewrite may begin with `*.`, and only then its target too"
    )]
    Wildcard(String),
}

impl Settings {
    /// Reads the data of the ConfigMap.
    pub fn parse(data: &BTreeMap<String, String>) -> Result<Settings, ParseError> {
        let [hosts, rewrites, domains, others] = KEYS;
        Ok(Settings {
            hosts: parse_key(data, hosts, Hosts::parse)?,
            rewrites: parse_key(data, rewrites, Rewrites::parse)?,
            resolvers: Resolvers {
                domains: parse_key(data, domains, resolvers::parse_domains)?,
                others: parse_key(data, others, resolvers::parse_list)?,
            },
        })
    }
}

fn parse_key<T: Default>(
    data: &BTreeMap<String, String>,
    key: &'static str,
    parse: fn(&str) -> Result<T, Problem>,
) -> Result<T, ParseError> {
    // Some editors begin a file with a byte order mark.
    let text = data.get(key).map_or("", |text| text.trim_start_matches('\u{feff}').trim_end());
    if text.is_empty() {
        return Ok(T::default());
    }
    parse(text).map_err(|problem| ParseError { key, problem })
}

/// Reads an absolute name, with or without the final dot.
fn parse_domain(text: &str) -> Result<Name, Problem> {
    let name = Name::from_str_relaxed(text).map_err(|_| Problem::Domain(text.to_owned()))?;
    let mut name = name.to_lowercase();
    name.set_fqdn(true);
    Ok(name)
}

/// Reads the name of a single host.
fn parse_host(text: &str) -> Result<Name, Problem> {
    if text.contains('*') {
        return Err(Problem::Wildcard(text.to_owned()));
    }
    let name = parse_domain(text)?;
    if name.is_root() || text.parse::<std::net::IpAddr>().is_ok() {
        return Err(Problem::Domain(text.to_owned()));
    }
    Ok(name)
}

#[cfg(test)]
mod tests;
