//! A pod's hostname, `/etc/hosts` and `/etc/resolv.conf`.

use std::{collections::BTreeSet, net::IpAddr};

use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_kubelet_core::spec::PodExt;

use crate::options::Options;

/// Longest hostname of the kernel.
const HOSTNAME_LENGTH_MAX: usize = 63;
const FQDN_LENGTH_MAX: usize = 64;
/// Limits of resolvers, as in Kubernetes.
const NAME_SERVERS_MAX: usize = 3;
const SEARCHES_MAX: usize = 32;
const SEARCH_LENGTH_MAX: usize = 253;
const SEARCH_LINE_LENGTH_MAX: usize = 2048;

/// The hostname of a pod, and its domain, if it has one.
struct Hostname {
    short: String,
    domain: Option<String>,
}

fn hostname(pod: &Pod, cluster_domain: &str) -> Hostname {
    let spec = pod.pod_spec();
    let cut = |name: &str| {
        let kept: String = name.chars().take(HOSTNAME_LENGTH_MAX).collect();
        if kept.len() == name.len() { kept } else { kept.trim_end_matches(['-', '.']).to_owned() }
    };
    let non_empty = |name: &Option<String>| name.clone().filter(|name| !name.is_empty());
    if let Some(name) = non_empty(&spec.hostname_override) {
        return Hostname { short: cut(&name), domain: None };
    }
    let domain = non_empty(&spec.subdomain)
        .map(|subdomain| format!("{subdomain}.{}.svc.{cluster_domain}", pod.namespace()));
    Hostname {
        short: cut(non_empty(&spec.hostname).as_deref().unwrap_or_else(|| pod.name())),
        domain,
    }
}

/// The hostname in the pod's UTS namespace. The error is that of Kubernetes.
pub(super) fn kernel_hostname(pod: &Pod, cluster_domain: &str) -> Result<String, String> {
    let Hostname { short, domain } = hostname(pod, cluster_domain);
    let Some(domain) = domain.filter(|_| pod.pod_spec().set_hostname_as_fqdn == Some(true)) else {
        return Ok(short);
    };
    let full = format!("{short}.{domain}");
    if full.len() > FQDN_LENGTH_MAX {
        return Err(format!(
            "failed to construct FQDN from pod hostname and cluster domain, FQDN {full} is too long ({FQDN_LENGTH_MAX} characters is the max, {} characters requested)",
            full.len()
        ));
    }
    Ok(full)
}

pub fn hosts_file(
    pod: &Pod,
    addresses: &[IpAddr],
    cluster_domain: &str,
    node_hosts: &str,
) -> String {
    let mut text = if pod.is_host_network() {
        format!("# Kubernetes-managed hosts file (host network).\n{node_hosts}")
    } else {
        "# Kubernetes-managed hosts file.\n\
         127.0.0.1\tlocalhost\n\
         ::1\tlocalhost ip6-localhost ip6-loopback\n\
         fe00::0\tip6-localnet\n\
         fe00::0\tip6-mcastprefix\n\
         fe00::1\tip6-allnodes\n\
         fe00::2\tip6-allrouters\n"
            .to_owned()
    };
    if !pod.is_host_network() {
        let Hostname { short, domain } = hostname(pod, cluster_domain);
        for address in addresses {
            match &domain {
                Some(domain) => {
                    text.push_str(&format!("{address}\t{short}.{domain}\t{short}\n"));
                }
                None => text.push_str(&format!("{address}\t{short}\n")),
            }
        }
    }
    let aliases = pod.pod_spec().host_aliases.as_deref().unwrap_or_default();
    if !aliases.is_empty() {
        text.push_str("\n# Entries added by HostAliases.\n");
    }
    for alias in aliases {
        let names = alias.hostnames.clone().unwrap_or_default().join("\t");
        text.push_str(&format!("{}\t{names}\n", alias.ip));
    }
    text
}

/// The content of a pod's `/etc/resolv.conf`. `node` is the node's configuration.
pub fn dns_config(options: &Options, pod: &Pod, node: &cri::DnsConfig) -> cri::DnsConfig {
    let spec = pod.pod_spec();
    let policy = spec.dns_policy.as_deref().unwrap_or("ClusterFirst");
    let cluster_first = match policy {
        "ClusterFirstWithHostNet" => true,
        "ClusterFirst" => !pod.is_host_network(),
        _ => false,
    };
    let mut dns = if policy == "None" {
        cri::DnsConfig::default()
    } else if cluster_first && !options.cluster_dns.is_empty() {
        let domain = &options.cluster_domain;
        let mut searches = vec![
            format!("{}.svc.{domain}", pod.namespace()),
            format!("svc.{domain}"),
            domain.clone(),
        ];
        searches.extend(node.searches.clone());
        cri::DnsConfig {
            servers: options.cluster_dns.iter().map(IpAddr::to_string).collect(),
            searches,
            options: vec!["ndots:5".to_owned()],
        }
    } else {
        node.clone()
    };
    let more = spec.dns_config.clone().unwrap_or_default();
    dns.servers.extend(more.nameservers.into_iter().flatten());
    dns.searches.extend(more.searches.into_iter().flatten());
    for option in more.options.into_iter().flatten() {
        let name = option.name.unwrap_or_default();
        dns.options.retain(|known| known.split(':').next() != Some(name.as_str()));
        dns.options
            .push(option.value.map_or_else(|| name.clone(), |value| format!("{name}:{value}")));
    }
    apply_limits(dns)
}

/// Removes duplicates and entries beyond the limits of resolvers.
fn apply_limits(mut dns: cri::DnsConfig) -> cri::DnsConfig {
    let mut seen = BTreeSet::new();
    dns.servers.retain(|server| seen.insert(server.clone()));
    dns.servers.truncate(NAME_SERVERS_MAX);
    seen.clear();
    dns.searches.retain(|search| seen.insert(search.clone()));
    dns.searches.truncate(SEARCHES_MAX);
    dns.searches.retain(|search| search.len() <= SEARCH_LENGTH_MAX);
    let mut length = 0;
    dns.searches.retain(|search| {
        length += search.len() + 1;
        length <= SEARCH_LINE_LENGTH_MAX + 1
    });
    dns
}

/// The node's resolver configuration for pods. Pods cannot reach a server on the node's loopback
/// interface. That server is usually systemd-resolved, whose upstream servers are in `systemd`.
pub fn node_dns(own: &str, systemd: &str) -> cri::DnsConfig {
    let own = read_resolv_conf(own);
    let reachable = |dns: &cri::DnsConfig| {
        let is_loopback =
            |server: &String| server.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        !dns.servers.iter().all(is_loopback)
    };
    if reachable(&own) {
        return own;
    }
    Some(read_resolv_conf(systemd)).filter(reachable).unwrap_or(own)
}

fn read_resolv_conf(text: &str) -> cri::DnsConfig {
    let mut dns = cri::DnsConfig::default();
    for line in text.lines() {
        let mut words = line.split(['#', ';']).next().unwrap_or_default().split_whitespace();
        match words.next() {
            Some("nameserver") => dns.servers.extend(words.next().map(str::to_owned)),
            // The root domain has no effect, and some resolvers fail on it.
            Some("search" | "domain") => {
                let domains = words.map(|domain| domain.strip_suffix('.').unwrap_or(domain));
                dns.searches =
                    domains.filter(|domain| !domain.is_empty()).map(str::to_owned).collect();
            }
            Some("options") => dns.options = words.map(str::to_owned).collect(),
            _ => {}
        }
    }
    dns
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use kontiki_base::tls::{Identity, Roots};

    use super::*;

    #[test]
    fn loopback_name_servers_are_replaced() {
        let behind = "nameserver 192.0.2.53\nsearch example.org.\n";
        let stub = "nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch .\n";
        for (own, behind, expected) in [
            ("nameserver 192.0.2.1\nsearch . lan.\n", behind, "192.0.2.1 | lan"),
            ("nameserver 127.0.0.1\nnameserver 192.0.2.1\n", behind, "127.0.0.1 192.0.2.1 | "),
            (stub, behind, "192.0.2.53 | example.org"),
            (stub, "", "127.0.0.53 | "),
            (stub, stub, "127.0.0.53 | "),
        ] {
            let dns = node_dns(own, behind);
            let text = format!("{} | {}", dns.servers.join(" "), dns.searches.join(" "));
            assert_eq!(text, expected, "{own:?}");
        }
    }

    #[test]
    fn hostname_follows_spec() {
        let long = "a-name-of-exactly-sixty-three-characters-is-cut-off-at-the-end-";
        for (spec, kernel, hosts) in [
            (r#"{"containers":[]}"#.to_owned(), "web-1", "web-1"),
            (r#"{"containers":[],"hostname":"db","subdomain":"x"}"#.to_owned(), "db", "db.x.shop.svc.cluster.local\tdb"),
            (
                r#"{"containers":[],"subdomain":"x","setHostnameAsFQDN":true}"#.to_owned(),
                "web-1.x.shop.svc.cluster.local",
                "web-1.x.shop.svc.cluster.local\tweb-1",
            ),
            (r#"{"containers":[],"setHostnameAsFQDN":true}"#.to_owned(), "web-1", "web-1"),
            (
                r#"{"containers":[],"subdomain":"x","hostnameOverride":"mail.example.org"}"#.to_owned(),
                "mail.example.org",
                "mail.example.org",
            ),
            (format!(r#"{{"containers":[],"hostname":"{long}tail"}}"#), &long[..62], &long[..62]),
            (
                r#"{"containers":[],"subdomain":"quite-a-long-domain-of-a-service-xyz","setHostnameAsFQDN":true}"#.to_owned(),
                "failed to construct FQDN from pod hostname and cluster domain, FQDN web-1.quite-a-long-domain-of-a-service-xyz.shop.svc.cluster.local is too long (64 characters is the max, 65 characters requested)",
                "web-1.quite-a-long-domain-of-a-service-xyz.shop.svc.cluster.local\tweb-1",
            ),
        ] {
            let pod = pod(&spec);
            let name = kernel_hostname(&pod, "cluster.local").unwrap_or_else(|problem| problem);
            assert_eq!(name, kernel, "{spec}");
            let text = hosts_file(&pod, &["10.42.0.7".parse().unwrap()], "cluster.local", "");
            assert!(text.ends_with(&format!("\n10.42.0.7\t{hosts}\n")), "{spec}: {text}");
        }
    }

    fn pod(spec: &str) -> Pod {
        let json = format!(r#"{{"metadata":{{"name":"web-1","namespace":"shop"}},"spec":{spec}}}"#);
        Pod::decode(json.as_bytes()).unwrap()
    }

    fn resolv_conf(spec: &str) -> String {
        let serving = Identity { chain_pem: String::new(), key_pem: String::new() };
        let roots = Roots { pem: String::new() };
        let mut options = Options::new("n1", Vec::new(), "/data".into(), serving, roots);
        options.cluster_dns = vec!["10.43.0.10".parse().unwrap()];
        let node = read_resolv_conf("# the node's\nnameserver 192.0.2.53\nsearch example.org\n");
        let dns = dns_config(&options, &pod(spec), &node);
        format!(
            "{} | {} | {}",
            dns.servers.join(" "),
            dns.searches.join(" "),
            dns.options.join(" ")
        )
    }

    #[test]
    fn dns_policy_selects_name_servers() {
        let cluster = "10.43.0.10 | shop.svc.cluster.local svc.cluster.local cluster.local example.org | ndots:5";
        let node = "192.0.2.53 | example.org | ";
        for (spec, expected) in [
            (r#"{"containers":[]}"#, cluster),
            (r#"{"containers":[],"hostNetwork":true}"#, node),
            (
                r#"{"containers":[],"hostNetwork":true,"dnsPolicy":"ClusterFirstWithHostNet"}"#,
                cluster,
            ),
            (r#"{"containers":[],"dnsPolicy":"Default"}"#, node),
            (
                r#"{"containers":[],"dnsPolicy":"None","dnsConfig":{"nameservers":["1.1.1.1"],"searches":["x"],"options":[{"name":"ndots","value":"2"}]}}"#,
                "1.1.1.1 | x | ndots:2",
            ),
        ] {
            assert_eq!(resolv_conf(spec), expected, "{spec}");
        }
    }

    #[test]
    fn hosts_file_contains_pod_and_aliases() {
        let addresses = ["10.42.0.7".parse().unwrap()];
        let pod = pod(
            r#"{"containers":[],"subdomain":"db","hostAliases":[{"ip":"192.0.2.9","hostnames":["a","b"]}]}"#,
        );
        let text = hosts_file(&pod, &addresses, "cluster.local", "");
        expect![[r#"
            10.42.0.7	web-1.db.shop.svc.cluster.local	web-1

            # Entries added by HostAliases.
            192.0.2.9	a	b
        "#]]
        .assert_eq(text.split_once("ip6-allrouters\n").unwrap().1);
    }
}
