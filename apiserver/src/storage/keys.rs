//! Keys in the store: upstream's layout below a configurable prefix.

use kontiki_api::catalogue;

/// The layout of the keys.
#[derive(Clone, Debug)]
pub struct Keys {
    prefix: String,
}

/// The prefix of all keys, unless another is configured.
pub(crate) const DEFAULT_PREFIX: &str = "/registry";

impl Default for Keys {
    fn default() -> Keys {
        Keys::new(DEFAULT_PREFIX)
    }
}

impl Keys {
    /// A layout below `prefix`, such as `/registry`.
    pub fn new(prefix: &str) -> Keys {
        Keys { prefix: prefix.trim_end_matches('/').to_owned() }
    }

    /// Prefix of a resource's keys, with a slash at the end.
    pub fn resource(&self, row: &catalogue::ApiResource) -> String {
        let path = match (row.group.as_ref(), row.resource.as_ref()) {
            ("", "nodes") => "minions",
            ("", "services") => "services/specs",
            ("", "endpoints") => "services/endpoints",
            ("", "replicationcontrollers") => "controllers",
            ("apiregistration.k8s.io", "apiservices") => "apiregistration.k8s.io/apiservices",
            // These objects are computed. The names are those of core resources.
            ("metrics.k8s.io", "nodes") => "metrics.k8s.io/nodes",
            ("metrics.k8s.io", "pods") => "metrics.k8s.io/pods",
            ("networking.k8s.io", "ingresses") => "ingress",
            (group, resource) if row.schema.is_some() => return self.custom(group, resource),
            (_, resource) => resource,
        };
        format!("{}/{path}/", self.prefix)
    }

    /// Prefix of a custom resource's keys. Two groups may have a resource of the same name.
    pub fn custom(&self, group: &str, resource: &str) -> String {
        format!("{}/{group}/{resource}/", self.prefix)
    }

    /// The group and resource of a custom resource's key.
    pub fn split_custom<'a>(&self, key: &'a str) -> Option<(&'a str, &'a str)> {
        let rest = key.strip_prefix(&self.prefix)?.strip_prefix('/')?;
        let (group, rest) = rest.split_once('/')?;
        // Names of built-in resources have no dot.
        let (resource, _) = rest.split_once('/').filter(|_| group.contains('.'))?;
        Some((group, resource))
    }

    /// The key of a reservation.
    pub fn reservation(&self, claim: &str) -> String {
        format!("{}{claim}", self.reservations())
    }

    /// Prefix of the reservations' keys.
    pub fn reservations(&self) -> String {
        format!("{}/kontiki/claims/", self.prefix)
    }

    /// Prefix of the keys of Secrets.
    pub fn secrets(&self) -> String {
        format!("{}/secrets/", self.prefix)
    }

    /// The key of the cluster's encrypted keyring.
    pub fn keyring(&self) -> String {
        format!("{}/kontiki/keyring", self.prefix)
    }

    /// Prefix of the keys with which API servers announce themselves.
    pub fn servers(&self) -> String {
        format!("{}/masterleases/", self.prefix)
    }
}

/// An object's key behind its resource's prefix: `NAMESPACE/NAME` or `NAME`.
pub fn object_key(namespace: &str, name: &str) -> String {
    if namespace.is_empty() { name.to_owned() } else { format!("{namespace}/{name}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kontiki_api::Catalogue;

    #[test]
    fn keys_have_upstreams_layout() {
        let catalogue = Catalogue::builtin();
        let keys = Keys::new("/registry/");
        for (word, expected) in [
            ("pods", "/registry/pods/"),
            ("services", "/registry/services/specs/"),
            ("nodes", "/registry/minions/"),
            ("deployments", "/registry/deployments/"),
            ("ingresses", "/registry/ingress/"),
            ("events.events.k8s.io", "/registry/events/"),
        ] {
            assert_eq!(keys.resource(catalogue.find(word).unwrap()), expected);
        }
        assert_eq!(keys.resource(catalogue.find("secrets").unwrap()), keys.secrets());
        assert_eq!(keys.custom("example.com", "pods"), "/registry/example.com/pods/");
        let split = |key| keys.split_custom(key);
        assert_eq!(split("/registry/example.com/pods/a/b"), Some(("example.com", "pods")));
        assert_eq!(split("/registry/pods/a.b/c"), None);
        assert_eq!(keys.reservation("nodeports/tcp/1"), "/registry/kontiki/claims/nodeports/tcp/1");
    }
}
