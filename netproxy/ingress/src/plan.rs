//! Computes routes and certificates from Ingresses, their classes and Services.
//!
//! Several Ingresses may have rules for one host. For the same host and path, the oldest one wins.

use std::{collections::BTreeSet, sync::Arc};

use k8s_openapi::api::{
    core::v1::Service,
    networking::v1::{HTTPIngressPath, Ingress, IngressBackend, IngressClass, IngressTLS},
};
use kontiki_api::{
    Object,
    ingress::{
        self,
        annotations::{self, Protocol, Settings},
    },
};
use kontiki_client::ObjectKey;

use crate::routes::{Host, Path, Routes};

/// A port of a Service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BackendKey {
    pub service: ObjectKey,
    /// The name of the port, which is empty if the Service has only one.
    pub port: String,
    /// How pods are spoken to.
    pub protocol: Protocol,
}

/// What happens to the requests of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The Ingress with the rule.
    pub ingress: ObjectKey,
    /// The name of its Service, as the rule has it.
    pub service: String,
    /// The port; `None` if the Service does not exist or has no such port.
    pub backend: Option<BackendKey>,
    /// Whether HTTP requests are redirected to HTTPS.
    pub redirect: bool,
    /// Limits of requests.
    pub settings: Arc<Settings>,
}

/// What a node serves.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    pub routes: Routes<Target>,
    /// Which Secret has the certificate of a host. For equal hosts, the first valid one counts.
    pub certificates: Vec<(Host, ObjectKey)>,
    /// When the oldest Ingress was created.
    pub since: Option<jiff::Timestamp>,
}

impl Plan {
    /// The Secrets with certificates.
    pub fn secrets(&self) -> BTreeSet<ObjectKey> {
        self.certificates.iter().map(|(_, secret)| secret.clone()).collect()
    }
}

/// Computes what is served. `service` finds a Service.
pub fn plan(
    mut ingresses: Vec<Arc<Ingress>>,
    classes: &[Arc<IngressClass>],
    service: impl Fn(&ObjectKey) -> Option<Arc<Service>>,
) -> Plan {
    let ours: BTreeSet<&str> =
        classes.iter().filter(|class| ingress::is_ours(class)).map(|class| class.name()).collect();
    ingresses.retain(|one| ingress::class(one).is_some_and(|class| ours.contains(class)));
    ingresses.sort_by_cached_key(|one| {
        (
            one.metadata.creation_timestamp.as_ref().map(|time| time.0),
            ObjectKey::from_object(&**one),
        )
    });
    let mut plan = Plan::default();
    let sections =
        ingresses.iter().flat_map(|one| one.spec.iter().flat_map(|spec| &spec.tls)).flatten();
    let with_tls: BTreeSet<&str> =
        sections.flat_map(|tls| &tls.hosts).flatten().map(String::as_str).collect();
    let with_tls: Vec<Host> = with_tls.into_iter().map(Host::parse).collect();
    plan.since =
        ingresses.first().and_then(|oldest| Some(oldest.metadata.creation_timestamp.as_ref()?.0));
    for ingress in &ingresses {
        add(&mut plan, ingress, &with_tls, &service);
    }
    plan
}

/// `with_tls` are the hosts that any Ingress names in a TLS section.
fn add(
    plan: &mut Plan,
    ingress: &Ingress,
    with_tls: &[Host],
    service: impl Fn(&ObjectKey) -> Option<Arc<Service>>,
) {
    let Some(spec) = &ingress.spec else { return };
    let settings = Arc::new(annotations::read(ingress).0);
    let tls = spec.tls.as_deref().unwrap_or_default();
    let rules = spec.rules.as_deref().unwrap_or_default();
    let hosts: Vec<Host> =
        rules.iter().map(|rule| Host::parse(rule.host.as_deref().unwrap_or_default())).collect();
    let target = |host: &Host, backend: &IngressBackend| {
        let found = backend.service.as_ref().and_then(|named| {
            let key = ObjectKey::new(ingress.namespace(), &named.name);
            let service = service(&key)?;
            let port = ingress::service_port(&service, named.port.as_ref()?)?;
            let name = port.name.clone().unwrap_or_default();
            let by_service = annotations::app_protocol(port.app_protocol.as_deref());
            let protocol = settings.protocol.unwrap_or(by_service);
            Some(BackendKey { service: key, port: name, protocol })
        });
        Target {
            ingress: ObjectKey::from_object(ingress),
            service: backend.service.as_ref().map(|one| one.name.clone()).unwrap_or_default(),
            backend: found,
            redirect: settings.ssl_redirect
                && (with_tls.contains(host) || tls.iter().any(|tls| has_tls(tls, host))),
            settings: settings.clone(),
        }
    };
    for (rule, host) in rules.iter().zip(&hosts) {
        for path in rule.http.iter().flat_map(|http| &http.paths) {
            plan.routes.add(host, path_match(path), target(host, &path.backend));
        }
    }
    if let Some(backend) = &spec.default_backend {
        // As in ingress-nginx, only an Ingress without rules gets the requests for unknown hosts.
        for host in hosts.iter().chain(hosts.is_empty().then_some(&Host::Any)) {
            plan.routes.add_default(host, target(host, backend));
        }
    }
    for tls in tls {
        let secret = tls.secret_name.as_deref().filter(|name| !name.is_empty());
        let Some(secret) = secret.map(|name| ObjectKey::new(ingress.namespace(), name)) else {
            continue;
        };
        let named: Vec<Host> = tls.hosts.iter().flatten().map(|host| Host::parse(host)).collect();
        let hosts = if named.is_empty() { &hosts } else { &named };
        plan.certificates.extend(hosts.iter().map(|host| (host.clone(), secret.clone())));
    }
}

/// Whether a TLS section is for a host. Without hosts it is for all of its Ingress.
fn has_tls(tls: &IngressTLS, host: &Host) -> bool {
    let mut named = tls.hosts.iter().flatten().peekable();
    named.peek().is_none() || named.any(|one| Host::parse(one).covers(host))
}

fn path_match(path: &HTTPIngressPath) -> Path {
    let text = path.path.as_deref().filter(|text| !text.is_empty()).unwrap_or("/");
    if path.path_type == "Exact" { Path::Exact(text.to_owned()) } else { Path::prefix(text) }
}

#[cfg(test)]
mod tests;
