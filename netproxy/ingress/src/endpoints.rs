//! The addresses that a port of a Service has, from its EndpointSlices.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc};

use kontiki_feed::{Endpoint, EndpointSlice};

/// Addresses for requests to a port: those of ready pods. While no pod is ready, pods that are
/// terminating and still serve get the requests, as in the service proxy.
///
/// Pods with addresses of both families count once: IPv4 comes first.
pub fn addresses(slices: &[Arc<EndpointSlice>], port: &str) -> BTreeSet<SocketAddr> {
    let of_family = |family: &str| {
        let ready = select(slices, port, family, Endpoint::is_ready);
        if !ready.is_empty() {
            return ready;
        }
        select(slices, port, family, |endpoint| {
            endpoint.terminating == Some(true) && endpoint.serving.unwrap_or(true)
        })
    };
    let ipv4 = of_family("IPv4");
    if ipv4.is_empty() { of_family("IPv6") } else { ipv4 }
}

fn select(
    slices: &[Arc<EndpointSlice>],
    port: &str,
    family: &str,
    wanted: impl Fn(&Endpoint) -> bool,
) -> BTreeSet<SocketAddr> {
    let mut found = BTreeSet::new();
    for slice in slices.iter().filter(|slice| slice.address_type == family) {
        let ports = slice.ports.iter().flatten();
        let mut named = ports.filter(|one| one.name.as_deref().unwrap_or_default() == port);
        let Some(number) = named.find_map(|port| u16::try_from(port.port?).ok()) else { continue };
        let endpoints = slice.endpoints.iter().filter(|endpoint| wanted(endpoint));
        found.extend(endpoints.map(|endpoint| SocketAddr::new(endpoint.address, number)));
    }
    found
}

#[cfg(test)]
mod tests {
    use kontiki_api::Object;
    use kontiki_json::json;

    use super::*;

    /// Endpoints as `ADDRESS[!][~][x]`: `!` is not ready, `~` is terminating, `x` does not serve.
    fn slice(family: &str, endpoints: &[&str]) -> Arc<EndpointSlice> {
        let endpoints = endpoints.iter().map(|text| {
            let address = text.trim_end_matches(['!', '~', 'x']);
            json!({"addresses": [address], "conditions": {
                "ready": !text.contains('!'), "terminating": text.contains('~'),
                "serving": !text.contains('x'),
            }})
        });
        let ports = json!([{"name": "web", "port": 80}, {"name": "admin", "port": 81}]);
        let slice = json!({
            "addressType": family, "ports": ports, "endpoints": endpoints.collect::<Vec<_>>(),
        });
        Arc::new(EndpointSlice::from_value(slice).unwrap())
    }

    #[test]
    fn terminating_pods_serve_only_while_no_other_is_ready() {
        for (endpoints, expected) in [
            (&["10.0.0.1", "10.0.0.2!", "10.0.0.3!~"][..], "10.0.0.1:80"),
            (&["10.0.0.2!", "10.0.0.3!~", "10.0.0.4!~x"], "10.0.0.3:80"),
            (&["10.0.0.2!"], ""),
            (&["10.0.0.2", "10.0.0.1"], "10.0.0.1:80 10.0.0.2:80"),
        ] {
            let found = addresses(&[slice("IPv4", endpoints)], "web");
            let found: Vec<String> = found.iter().map(ToString::to_string).collect();
            assert_eq!(found.join(" "), expected, "{endpoints:?}");
        }
    }

    #[test]
    fn pods_with_two_families_count_once() {
        let both = [slice("IPv6", &["fd00::1"]), slice("IPv4", &["10.0.0.1"])];
        assert_eq!(addresses(&both, "admin"), ["10.0.0.1:81".parse().unwrap()].into());
        assert_eq!(addresses(&both[..1], "admin"), ["[fd00::1]:81".parse().unwrap()].into());
        assert!(addresses(&both, "other").is_empty());
    }
}
