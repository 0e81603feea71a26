//! The status of Gateways, ListenerSets and their listeners.

use std::net::IpAddr;

use jiff::Timestamp;
use kontiki_client::ObjectKey;
use kontiki_json::{Value, json};

use super::{
    conditions::{Condition, INSECURE, OVERLAPPING, Writer, changed, items},
    route::Usage,
};
use crate::{
    cluster::Addresses,
    gateways::Gateways,
    listener::Listener,
    merged::Merged,
    problem::{Problem, Reason},
    types::{GROUP, Gateway, ListenerSet},
};

/// The maximum number of addresses that the CRD allows.
const ADDRESSES_MAX: usize = 16;

/// The message of a false `Conflicted` condition. It also marks a status as written by Kontiki,
/// because these kinds have no `controllerName` in their status. The marker is needed to reset the
/// status after the class or parent is deleted.
const NO_CONFLICTS: &str = "Kontiki has found no conflict";

impl Gateways {
    /// Returns a Gateway's new status, or `None` if the status is unchanged, the Gateway belongs to
    /// another controller, or the spec has changed since it was evaluated.
    pub fn gateway_status(
        &self,
        gateway: &Gateway,
        usage: &Usage,
        now: Timestamp,
    ) -> Option<Value> {
        let old = gateway.status.value();
        let writer = Writer::new(&gateway.metadata, now);
        let class = &gateway.spec.gateway_class_name;
        if !self.classes.contains(class) {
            let cause = Reason::Invalid.with(format!("GatewayClass {class} does not exist"));
            return take_back(&old, &cause, &writer);
        }
        let merged = self.merged.get(&ObjectKey::from_object(gateway));
        let merged = merged.filter(|merged| *merged.gateway == *gateway)?;
        let addresses = addresses(merged);
        let unreachable = addresses.as_ref().err();
        let unresolved = merged.unresolved.clone().or_else(|| {
            summary(Reason::ListenersNotResolved, &merged.own, |listener| {
                listener.unresolved.is_some()
            })
        });
        let cause = merged.refusal.clone().or_else(|| invalid_listeners(&merged.own));
        let mut conditions = vec![
            Condition { kind: "Accepted", is_true: is_accepted(merged), cause },
            Condition::true_unless("Programmed", unreachable.cloned()),
            Condition::true_unless("ResolvedRefs", unresolved),
        ];
        if gateway.spec.tls.frontend.has_insecure_fallback() {
            let cause = Reason::ConfigurationChanged.with("clients need no valid certificate");
            conditions.push(Condition::true_because(INSECURE, cause));
        }
        let listed = addresses.iter().flatten().take(ADDRESSES_MAX);
        let listed = listed.map(|ip| json!({"type": "IPAddress", "value": ip.to_string()}));
        let sets = merged.sets.values().flatten().filter(|set| set.iter().any(Listener::is_valid));
        let fields = [
            ("addresses", listed.collect()),
            ("attachedListenerSets", sets.count().into()),
            ("conditions", writer.conditions(&old, &conditions)),
            ("listeners", listeners(&merged.own, unreachable, usage, &old, &writer)),
        ];
        changed(&old, fields)
    }

    /// Returns a ListenerSet's new status, or `None` if the status is unchanged, it is another
    /// controller's to write, or the spec has changed since it was evaluated.
    pub fn listener_set_status(
        &self,
        set: &ListenerSet,
        usage: &Usage,
        now: Timestamp,
    ) -> Option<Value> {
        let key = ObjectKey::from_object(set);
        self.sets.get(&key).filter(|known| ***known == *set)?;
        let old = set.status.value();
        let writer = Writer::new(&set.metadata, now);
        let Some(merged) = self.parent(set) else {
            let cause = Reason::ParentNotAccepted.with("Kontiki serves no such Gateway");
            return take_back(&old, &cause, &writer);
        };
        let (own, cause): (&[Listener], _) = match merged.sets.get(&key)? {
            Ok(own) => (own, invalid_listeners(own)),
            Err(problem) => (&[], Some(problem.clone())),
        };
        let is_true = own.iter().any(Listener::is_valid);
        let unreachable = addresses(merged).err();
        let unreachable =
            unreachable.map(|_| Reason::Pending.with("the Gateway is not programmed"));
        let unprogrammed = if is_true { unreachable.clone() } else { cause.clone() };
        let conditions = [
            Condition { kind: "Accepted", is_true, cause },
            Condition::true_unless("Programmed", unprogrammed),
        ];
        let fields = [
            ("conditions", writer.conditions(&old, &conditions)),
            ("listeners", listeners(own, unreachable.as_ref(), usage, &old, &writer)),
        ];
        changed(&old, fields)
    }
}

/// Whether a status has the [`NO_CONFLICTS`] marker. The schema has no better field for a marker,
/// and earlier releases have already stored this message.
fn is_written_by_kontiki(status: &Value) -> bool {
    let mut conditions =
        items(&status["listeners"]).iter().flat_map(|listener| items(&listener["conditions"]));
    conditions
        .any(|condition| condition["type"] == "Conflicted" && condition["message"] == NO_CONFLICTS)
}

/// Resets the status of an object that Kontiki no longer serves. Returns `None` if Kontiki did not
/// write the status or has already reset it.
fn take_back(old: &Value, cause: &Problem, writer: &Writer) -> Option<Value> {
    if !is_written_by_kontiki(old) {
        return None;
    }
    let conditions =
        ["Accepted", "Programmed"].map(|kind| Condition::true_unless(kind, Some(cause.clone())));
    let fields = [
        ("addresses", json!([])),
        ("attachedListenerSets", 0.into()),
        ("conditions", writer.conditions(old, &conditions)),
        ("listeners", json!([])),
    ];
    changed(old, fields)
}

/// Whether a Gateway is accepted. A missing certificate does not prevent that, because the Gateway
/// may need its address to obtain the certificate.
fn is_accepted(merged: &Merged) -> bool {
    merged.served().any(|listener| listener.refusal().is_none())
}

/// Returns a Gateway's addresses, or the reason why it is not programmed.
fn addresses(merged: &Merged) -> Result<Vec<IpAddr>, Problem> {
    if !is_accepted(merged) {
        return Err(Reason::Invalid.with("the Gateway is not accepted"));
    }
    let assigned = match &merged.addresses {
        Addresses::Shared(assigned) | Addresses::Own(assigned) => assigned,
        Addresses::NotAssigned(why) => return Err(Reason::AddressNotAssigned.with(why)),
        Addresses::NotUsable(why) => return Err(Reason::AddressNotUsable.with(why)),
    };
    if assigned.is_empty() {
        return Err(Reason::AddressNotAssigned.with("no node serves Gateways yet"));
    }
    let mut wanted = merged.gateway.spec.addresses.iter().flat_map(|address| address.value.parse());
    match wanted.find(|address: &IpAddr| !assigned.contains(address)) {
        None => Ok(assigned.clone()),
        Some(missing) => Err(Reason::AddressNotUsable.with(format!(
            "{missing} is not assigned; ask for a free address of the pool, one of each family"
        ))),
    }
}

fn invalid_listeners(listeners: &[Listener]) -> Option<Problem> {
    let guard = listeners.iter().find_map(|listener| listener.misplaced_guard.clone());
    guard.or_else(|| summary(Reason::ListenersNotValid, listeners, |listener| !listener.is_valid()))
}

fn summary(reason: Reason, all: &[Listener], is_bad: fn(&Listener) -> bool) -> Option<Problem> {
    let names: Vec<&str> = all
        .iter()
        .filter(|listener| is_bad(listener))
        .map(|listener| &*listener.spec.name)
        .collect();
    let message = format!("see the conditions of these listeners: {}", names.join(", "));
    (!names.is_empty()).then(|| reason.with(message))
}

fn listeners(
    all: &[Listener],
    unreachable: Option<&Problem>,
    usage: &Usage,
    old: &Value,
    writer: &Writer,
) -> Value {
    let status = |listener: &Listener| {
        let name = listener.spec.name.as_str();
        let old = items(&old["listeners"]).iter().find(|old| old["name"] == name);
        let conditions = listener_conditions(listener, unreachable);
        let kinds = listener.kinds.iter().map(|kind| json!({"group": GROUP, "kind": kind.name()}));
        let kinds: Value = kinds.collect();
        json!({
            "name": name,
            "supportedKinds": kinds,
            "attachedRoutes": usage.attached_routes(&listener.id),
            "conditions": writer.conditions(old.unwrap_or_default(), &conditions),
        })
    };
    all.iter().map(status).collect()
}

fn listener_conditions(listener: &Listener, unreachable: Option<&Problem>) -> Vec<Condition> {
    let refusal = listener.refusal();
    let conflict = refusal.filter(|problem| {
        matches!(problem.reason, Reason::HostnameConflict | Reason::ProtocolConflict)
    });
    let unprogrammed = if conflict.is_some() {
        conflict.cloned()
    } else if !listener.is_valid() {
        refusal.or(listener.unresolved.as_ref()).map(|cause| Reason::Invalid.with(&cause.message))
    } else if let Some(cause) = unreachable {
        Some(Reason::Pending.with(&cause.message))
    } else {
        let message = "the Gateway's Service does not have this port yet";
        listener.socket.is_none().then(|| Reason::Pending.with(message))
    };
    let cause = conflict.cloned().or_else(|| Some(Reason::NoConflicts.with(NO_CONFLICTS)));
    let mut conditions = vec![
        Condition::true_unless("Accepted", refusal.cloned()),
        Condition::true_unless("Programmed", unprogrammed),
        Condition::true_unless("ResolvedRefs", listener.unresolved.clone()),
        Condition { kind: "Conflicted", is_true: conflict.is_some(), cause },
    ];
    if listener.overlaps {
        let message = "the hostname overlaps with that of another listener of this port";
        let cause = Reason::OverlappingHostnames.with(message);
        conditions.push(Condition::true_because(OVERLAPPING, cause));
    }
    conditions
}
