//! Restrictions of access that are written for other controllers.
//!
//! The proxy applies none of them, so each closes its route, unless [`ACCEPT`] names it. They count on
//! Ingresses, on routes and Gateways, and on the Services behind them.

mod table;

use std::fmt::{self, Display};

use k8s_openapi::{
    api::{
        core::v1::Service,
        networking::v1::{Ingress, IngressClass},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};

use self::table::Meaning;
pub use crate::reader::ACCEPT;
use crate::{
    names, paths,
    reader::{Problem, Reader, accepts, quote},
    values,
};

/// The reason of the Events about these restrictions.
pub const REASON: &str = "UnenforcedRestriction";

/// A restriction that is neither applied nor accepted. It displays as the problem, without remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restriction<'a> {
    key: &'a str,
    /// What [`ACCEPT`] lacks.
    names: Vec<&'a str>,
    /// Whether a redirect to HTTPS would replace it.
    is_https_only: bool,
}

impl Display for Restriction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let effect = if self.is_https_only { "allows only HTTPS" } else { "may restrict access" };
        write!(f, "annotation {} {effect}, and is not applied here", self.key)
    }
}

impl Restriction<'_> {
    /// Whether it also guards the paths that other Ingresses have on the same hosts.
    pub(crate) fn covers_hosts(&self) -> bool {
        self.key.ends_with("/server-snippet") || self.key.ends_with("/server-snippets")
    }

    pub fn remedy(&self) -> String {
        let replacement = if self.is_https_only {
            "redirect to HTTPS, as by kontiki.dev/force-ssl-redirect on an Ingress"
        } else {
            "replace it as in docs/network/ingress-access.md"
        };
        let names = quote(&self.names.join(","));
        format!("{replacement}, or accept its loss by adding {names} to the annotation {ACCEPT}")
    }

    /// Returns the problem of the Ingress that has this restriction, or whose `service` has it.
    pub fn problem(&self, service: Option<&str>) -> Problem {
        let remedy = self.remedy();
        let message = match service {
            None => format!("{self}, so all requests get 503; {remedy}"),
            Some(name) => {
                format!("Service {name:?}: {self}, so its requests get 503; {remedy} there")
            }
        };
        Problem { reason: REASON, message }
    }
}

/// Whether an annotation restricts access with some values.
pub fn may_restrict(key: &str) -> bool {
    table::find(key).is_some()
}

/// Returns the restrictions of a route, a Gateway, or another object without a rule of its own here.
pub fn on_object(object: &ObjectMeta) -> Vec<Restriction<'_>> {
    unaccepted(object, &|name| accepts(object, name))
}

/// Returns the restrictions of a backend. The scheme of requests is not a Service's to decide.
pub fn on_service(service: &Service) -> Vec<Restriction<'_>> {
    let mut found = on_object(&service.metadata);
    found.retain(|restriction| !restriction.is_https_only);
    found
}

/// Returns the restrictions of an Ingress, whose class may accept them too.
pub fn on_ingress<'a>(ingress: &'a Ingress, class: Option<&IngressClass>) -> Vec<Restriction<'a>> {
    let is_accepted = |name: &str| {
        accepts(&ingress.metadata, name)
            || class.is_some_and(|class| accepts(&class.metadata, name))
    };
    let mut found = unaccepted(&ingress.metadata, &is_accepted);
    found.retain(|restriction| !restriction.is_https_only || !redirects_to_https(ingress, class));
    found
}

fn unaccepted<'a>(
    object: &'a ObjectMeta,
    is_accepted: &dyn Fn(&str) -> bool,
) -> Vec<Restriction<'a>> {
    let restriction = |(key, value): (&'a String, &'a String)| {
        let meaning = table::find(key)?.meaning(value.trim());
        let mut names = match meaning {
            Meaning::Nothing => return None,
            Meaning::Parts => values::list(value).collect(),
            Meaning::HttpsOnly | Meaning::Restriction => vec![key.as_str()],
        };
        names.retain(|name| !is_accepted(name));
        let is_https_only = meaning == Meaning::HttpsOnly;
        (!names.is_empty() && !is_accepted(key)).then_some(Restriction {
            key,
            names,
            is_https_only,
        })
    };
    object.annotations.iter().flatten().filter_map(restriction).collect()
}

/// Whether an Ingress serves none of its hosts over plain HTTP, whatever other objects say.
fn redirects_to_https(ingress: &Ingress, class: Option<&IngressClass>) -> bool {
    let mut reader = Reader::new(ingress);
    reader.inherit(class);
    reader.flag("force-ssl-redirect") == Some(true)
        || reader.flag("ssl-redirect") != Some(false)
            && paths::hosts(ingress).all(|host| names::has_tls_for(ingress, &host))
}
