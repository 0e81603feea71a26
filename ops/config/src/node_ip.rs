//! `--node-ip`: one address, or one of each family.

use std::{fmt, net::IpAddr, str::FromStr};

use serde::{Deserialize, Serialize};

/// The addresses of a node. The first is its main one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Written", into = "String")]
pub struct NodeIp(Vec<IpAddr>);

impl NodeIp {
    pub fn addresses(&self) -> &[IpAddr] {
        &self.0
    }
}

/// In files, `node-ip` may also be a list. Serde prints the name of this type in its error.
#[derive(Deserialize)]
#[serde(untagged)]
enum Written {
    Text(String),
    List(Vec<String>),
}

impl FromStr for NodeIp {
    type Err = String;

    fn from_str(text: &str) -> Result<NodeIp, String> {
        let parse = |word: &str| word.trim().parse::<IpAddr>().ok();
        let addresses: Option<Vec<IpAddr>> = text.split(',').map(parse).collect();
        let addresses = addresses.filter(|all| all.iter().all(|address| !address.is_unspecified()));
        match addresses.as_deref() {
            Some([_]) => {}
            Some([one, other]) if one.is_ipv4() != other.is_ipv4() => {}
            _ => {
                return Err(format!(
                    "{text:?} is neither an address of a host nor one of IPv4 and one of IPv6, as \
                     in 192.0.2.7,2001:db8::7"
                ));
            }
        }
        Ok(NodeIp(addresses.unwrap_or_default()))
    }
}

impl TryFrom<Written> for NodeIp {
    type Error = String;

    fn try_from(written: Written) -> Result<NodeIp, String> {
        match written {
            Written::Text(text) => text.parse(),
            Written::List(words) => words.join(",").parse(),
        }
    }
}

impl From<NodeIp> for String {
    fn from(addresses: NodeIp) -> String {
        addresses.to_string()
    }
}

impl fmt::Display for NodeIp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words: Vec<String> = self.0.iter().map(IpAddr::to_string).collect();
        f.write_str(&words.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_or_one_of_each_family() {
        for (text, expected) in [
            ("192.0.2.7", "192.0.2.7"),
            ("2001:db8::7, 192.0.2.7", "2001:db8::7,192.0.2.7"),
            ("192.0.2.7,192.0.2.8", "refused"),
            ("192.0.2.7,::", "refused"),
            ("0.0.0.0", "refused"),
            ("node1", "refused"),
            ("", "refused"),
        ] {
            let found = text.parse::<NodeIp>().map_or("refused".to_owned(), |ip| ip.to_string());
            assert_eq!(found, expected, "{text}");
        }
        for yaml in ["2001:db8::7", "[2001:db8::7]"] {
            let read: NodeIp = serde_saphyr::from_str(yaml).unwrap();
            assert_eq!(read.to_string(), "2001:db8::7");
        }
    }
}
