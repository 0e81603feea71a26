//! Finds annotations that restrict access on objects other than routes.

use std::collections::BTreeMap;

use kontiki_annotations::guards;
use kontiki_api::Object;

use crate::{
    problem::{Problem, Reason},
    types::Gateway,
};

/// Returns the problem of a GatewayClass, Gateway or ListenerSet with an annotation that may
/// restrict access. Only routes enforce such annotations.
pub(crate) fn on<T: Object>(object: &T) -> Option<Problem> {
    among(object.metadata().annotations.as_ref()?, object)
}

/// Like [`on`], but also looks at the annotations for the Gateway's Service.
pub(crate) fn on_gateway(gateway: &Gateway) -> Option<Problem> {
    on(gateway).or_else(|| among(&gateway.spec.infrastructure.annotations, gateway))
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
