//! Finds annotations that restrict access on objects other than routes.

use std::collections::BTreeMap;

use kontiki_annotations::{foreign, guards};
use kontiki_api::{Object, load_balancer::SOURCE_RANGES_ANNOTATION};

use crate::{
    problem::{Problem, Reason},
    types::Gateway,
};

/// Returns the problem of a GatewayClass, Gateway or ListenerSet with an annotation that may
/// restrict access. Only routes enforce such annotations.
pub(crate) fn on<T: Object>(object: &T) -> Option<Problem> {
    if let Some(restriction) = foreign::on_object(object.metadata()).first() {
        return Some(Reason::UnsupportedValue.with(format!(
            "{} {}: {restriction}, so all clients are refused; {}",
            T::KIND,
            object.name(),
            restriction.remedy()
        )));
    }
    among(object.metadata().annotations.as_ref()?, object)
}

/// Like [`on`], but also looks at the annotations for the Gateway's Service.
pub(crate) fn on_gateway(gateway: &Gateway) -> Option<Problem> {
    on(gateway).or_else(|| among(&gateway.spec.infrastructure.annotations, gateway))
}

/// Returns the problem of a listener on a shared port, whose clients do not pass the Gateway's Service.
pub(crate) fn on_shared_port(gateway: &Gateway) -> Option<Problem> {
    let ranges = gateway.spec.infrastructure.annotations.get(SOURCE_RANGES_ANNOTATION);
    ranges.filter(|ranges| !ranges.trim().is_empty())?;
    Some(Reason::UnsupportedValue.with(format!(
        "annotation {SOURCE_RANGES_ANNOTATION} of Gateway {} cannot be enforced on a shared port, so \
         all clients are refused; use kontiki.dev/allowlist-source-range on the routes instead",
        gateway.name()
    )))
}

fn among<T: Object>(annotations: &BTreeMap<String, String>, owner: &T) -> Option<Problem> {
    let is_set = |value: &str| !matches!(value.trim(), "" | "false");
    let (key, _) =
        annotations.iter().find(|(key, value)| guards::is_guard(key) && is_set(value))?;
    Some(Reason::UnsupportedValue.with(format!(
        "annotation {key} of {} {} cannot be enforced, so all clients are refused; \
         remove it, and restrict access on the HTTPRoutes and GRPCRoutes",
        T::KIND,
        owner.name()
    )))
}
