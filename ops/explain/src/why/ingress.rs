//! Why the requests of an Ingress fail: its class, its Services, and what the nodes have reported.

use std::collections::BTreeSet;

use kontiki_annotations::{self as annotations, foreign};
use kontiki_api::{
    Object, ingress,
    k8s_openapi::api::{
        core::v1::Service,
        networking::v1::{Ingress, IngressClass},
    },
    meta,
};
use kontiki_command::object::{items, text};
use kontiki_json::Value;

use super::{
    facts::{Facts, INGRESS_CLASSES, INGRESSES, Lookup, SECRETS, SERVICES},
    report::{Cause, Explanation, name, through},
    service,
};

pub(super) fn explain(facts: &Facts, object: &Value) -> Explanation {
    let typed = Ingress::read(object).unwrap_or_default();
    let mut causes = Vec::from_iter(class_cause(facts, &typed));
    let class = find_class(facts, &typed).filter(ingress::is_ours);
    if let Some(class) = &class {
        let restrictions = foreign::on_ingress(&typed, Some(class));
        causes.extend(restrictions.iter().map(closed_by));
    }
    let backends = ingress::backends(&typed).filter_map(|backend| backend.service.as_ref());
    for service in backends.map(|backend| &backend.name).collect::<BTreeSet<_>>() {
        match facts.get(SERVICES, meta::namespace(object), service) {
            Lookup::Found(service) => {
                let mut of_service = service::explain(facts, service).causes;
                if class.is_some() {
                    let typed = Service::read(service).unwrap_or_default();
                    of_service.extend(foreign::on_service(&typed).iter().map(closed_by));
                }
                causes.extend(through(&name(service), of_service));
            }
            Lookup::Missing => causes.push(Cause::new(
                format!("its Service {service} does not exist"),
                "create it, or correct the backend",
            )),
            Lookup::Unknown => {}
        }
    }
    let events = current_warnings(facts, object, &typed);
    let lines = events.iter().map(|event| {
        let reason = text(&event["reason"]);
        let message = text(&event["message"]);
        format!("{} ago, {reason}: {message}", facts.since(&event["lastTimestamp"]))
    });
    if !events.is_empty() {
        causes.push(Cause::new("it has Warning events", "do what the messages say").with(lines));
    }
    if causes.is_empty() && items(&object["status"]["loadBalancer"]["ingress"]).is_empty() {
        causes.push(Cause::new(
            "it has no address",
            "check that a ready node serves its class, and lists an address that the class allows",
        ));
    }
    match causes.is_empty() {
        true => Explanation::fine("has an address, and no failed requests are reported"),
        false => Explanation::new("has problems", causes),
    }
}

fn closed_by(restriction: &foreign::Restriction<'_>) -> Cause {
    Cause::new(format!("{restriction}, so requests get 503"), restriction.remedy())
}

fn class_cause(facts: &Facts, typed: &Ingress) -> Option<Cause> {
    let remedy = "set ingressClassName to a name that `kubectl get ingressclass` shows";
    let Some(class) = ingress::class(typed) else {
        return Some(Cause::new("it has no class", remedy));
    };
    let is_missing = matches!(facts.get(INGRESS_CLASSES, "", class), Lookup::Missing);
    is_missing.then(|| Cause::new(format!("its class {class} does not exist"), remedy))
}

/// Returns the latest Warning event of each message. Events outlive their causes, so those whose
/// cause is known to be gone are left out.
fn current_warnings<'a>(facts: &'a Facts, object: &Value, typed: &Ingress) -> Vec<&'a Value> {
    let mut messages = BTreeSet::new();
    let mut issued_later = BTreeSet::new();
    let mut events = facts.events(object);
    events.retain(|event| {
        let reason = text(&event["reason"]);
        let message = text(&event["message"]);
        // An Event names the object that it is about only in its message, in the first quotes.
        let subject = message.split('"').nth(1);
        if reason == "CertificateIssued" {
            issued_later.extend(subject);
        }
        let is_resolved = || match (reason, subject) {
            ("ClassNotFound", Some(class)) => {
                ingress::class(typed) != Some(class) || find_class(facts, typed).is_some()
            }
            ("BackendNotFound", Some(service)) => is_backend_resolved(facts, typed, service),
            ("SecretNotFound", Some(secret)) => {
                annotations::secrets(typed).all(|named| named != secret)
                    || matches!(facts.get(SECRETS, typed.namespace(), secret), Lookup::Found(_))
            }
            (
                "HostInUse" | "OrderDelayed" | "OrderFailed" | "SecretInUse" | "SecretNotWritten",
                Some(secret),
            ) => issued_later.contains(secret),
            ("InvalidAnnotation" | "InvalidPath" | "UnsupportedAnnotation", _) => {
                let class = find_class(facts, typed).filter(ingress::is_ours);
                class.is_some_and(|class| annotations::problems(typed, Some(&class)).is_empty())
            }
            // These are causes of their own, if the class can be read.
            (foreign::REASON, _) => find_class(facts, typed).is_some(),
            ("HostConflict", _) => is_free_of_conflicts(facts, typed),
            _ => false,
        };
        event["type"] == "Warning" && messages.insert(message) && !is_resolved()
    });
    events
}

/// Returns whether an Ingress is known to conflict with no other Ingress that nodes serve.
fn is_free_of_conflicts(facts: &Facts, typed: &Ingress) -> bool {
    let Some(listed) = facts.list(INGRESSES, "", "") else { return false };
    let all: Vec<Ingress> = listed.iter().filter_map(|object| Ingress::read(object).ok()).collect();
    let is_served =
        |other: &Ingress| find_class(facts, other).is_some_and(|class| ingress::is_ours(&class));
    let served: Vec<&Ingress> = all.iter().filter(|other| is_served(other)).collect();
    is_served(typed)
        && annotations::conflicts(typed, served.iter().copied(), &|_| true).is_empty()
        && annotations::hidden_paths(typed, &served).is_empty()
}

fn find_class(facts: &Facts, typed: &Ingress) -> Option<IngressClass> {
    match facts.get(INGRESS_CLASSES, "", ingress::class(typed)?) {
        Lookup::Found(class) => IngressClass::read(class).ok(),
        Lookup::Missing | Lookup::Unknown => None,
    }
}

/// Returns whether a Service exists with all ports that the Ingress uses, or is no longer used.
fn is_backend_resolved(facts: &Facts, typed: &Ingress, name: &str) -> bool {
    let backends = ingress::backends(typed).filter_map(|backend| backend.service.as_ref());
    let uses: Vec<_> = backends.filter(|backend| backend.name == name).collect();
    if uses.is_empty() && annotations::default_backend(typed) != Some(name) {
        return true;
    }
    let Lookup::Found(object) = facts.get(SERVICES, typed.namespace(), name) else { return false };
    let service = Service::read(object).unwrap_or_default();
    let mut ports = uses.iter().filter_map(|backend| backend.port.as_ref());
    object["spec"]["type"] == "ExternalName"
        || ports.all(|port| ingress::service_port(&service, port).is_some())
}
