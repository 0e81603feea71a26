//! Shares the settings for client certificates among the Ingresses of one namespace and host.
//!
//! In ingress-nginx, those of the oldest Ingress replace all others. Here an Ingress that requires a
//! certificate or a subject keeps what it names itself, and inherits the rest.

use kontiki_routing::{
    Host,
    access::{ClientCertificate, Verify},
};

use crate::{names, paths, profile::Profile};

/// Returns the settings for the whole host: those that ingress-nginx would take, but no weaker
/// than those of the Ingress that is the oldest here.
pub(crate) fn of_host(host: &Host, mains: &[Profile<'_>]) -> Option<ClientCertificate> {
    let asking =
        || mains.iter().filter_map(|main| Some((main.ingress, main.access.certificate.as_ref()?)));
    let (_, oldest) = asking().min_by_key(|(ingress, _)| names::seniority(ingress))?;
    let (_, of_nginx) = asking().min_by_key(|(ingress, _)| {
        let is_pathless = paths::rules_for_host(ingress, host).all(|rule| rule.kind.is_none());
        (is_pathless && *host != Host::Any, names::seniority_in_nginx(ingress))
    })?;
    Some(tightened(of_nginx, oldest))
}

/// Returns the settings that apply to the rules of one Ingress.
pub(crate) fn effective(profile: &Profile<'_>, of_host: &ClientCertificate) -> ClientCertificate {
    match &profile.access.certificate {
        Some(own) if own.verify == Verify::On || own.subject.is_some() => tightened(own, of_host),
        _ => of_host.clone(),
    }
}

/// Returns the annotation by which an Ingress may admit clients that its host would refuse.
pub(crate) fn deviation(
    profile: &Profile<'_>,
    of_host: &ClientCertificate,
) -> Option<&'static str> {
    let own = effective(profile, of_host);
    if of_host.verify == Verify::Off {
        None
    } else if own.secret != of_host.secret {
        Some("auth-tls-secret")
    } else if of_host.subject.is_some() && own.subject != of_host.subject {
        Some("auth-tls-match-cn")
    } else {
        (own.depth > of_host.depth).then_some("auth-tls-verify-depth")
    }
}

fn tightened(own: &ClientCertificate, other: &ClientCertificate) -> ClientCertificate {
    let strictness = |verify: &Verify| match verify {
        Verify::Off => 0,
        Verify::OptionalNoCa => 1,
        Verify::Optional => 2,
        Verify::On => 3,
    };
    ClientCertificate {
        secret: own.secret.clone().or_else(|| other.secret.clone()),
        verify: std::cmp::max_by_key(own.verify, other.verify, strictness),
        subject: own.subject.clone().or_else(|| other.subject.clone()),
        ..own.clone()
    }
}
