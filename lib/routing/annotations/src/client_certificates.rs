//! Shares the settings for client certificates among the Ingresses of one namespace and host.
//!
//! In ingress-nginx, those of the oldest Ingress replace all others. Here an Ingress that requires a
//! certificate or a subject keeps its own, with the stricter mode, and the host's subject if it has
//! none.

use k8s_openapi::api::networking::v1::Ingress;
use kontiki_routing::{
    Host,
    access::{ClientCertificate, Verify},
};

use crate::{names, paths, profile::Profile};

/// The settings for a whole host.
pub(crate) struct HostCertificates {
    shared: ClientCertificate,
    /// Whether the two [`oldest`] Ingresses name different Secrets.
    is_secret_disputed: bool,
    is_subject_disputed: bool,
}

/// Returns the oldest Ingress here, and the oldest in ingress-nginx, which skips pathless ones.
pub(crate) fn oldest<'a, T: Copy>(
    host: &Host,
    asking: &[T],
    ingress: impl Fn(T) -> &'a Ingress,
) -> Option<[T; 2]> {
    let here = asking.iter().min_by_key(|each| names::seniority(ingress(**each)))?;
    let in_nginx = asking.iter().min_by_key(|each| {
        let ingress = ingress(**each);
        let is_pathless = paths::rules_for_host(ingress, host).all(|rule| rule.kind.is_none());
        (is_pathless && *host != Host::Any, names::seniority_in_nginx(ingress))
    })?;
    Some([*here, *in_nginx])
}

impl HostCertificates {
    /// Combines the settings of the two [`oldest`] Ingresses. As in ingress-nginx, canaries count.
    pub(crate) fn new(host: &Host, profiles: &[Profile<'_>]) -> Option<HostCertificates> {
        let asking: Vec<_> = profiles
            .iter()
            .filter_map(|profile| Some((profile.ingress, profile.access.certificate.as_ref()?)))
            .collect();
        let [(_, here), (_, in_nginx)] = oldest(host, &asking, |(ingress, _)| ingress)?;
        let depth = here.depth.min(in_nginx.depth);
        let shared = ClientCertificate { depth, ..tightened(here, in_nginx) };
        let other = tightened(in_nginx, here);
        Some(HostCertificates {
            is_secret_disputed: shared.secret != other.secret,
            is_subject_disputed: shared.subject != other.subject,
            shared,
        })
    }

    /// Gives an Ingress the settings for its rules. It is closed if it would inherit a disputed
    /// value, because either choice admits clients that the other refuses.
    pub(crate) fn apply(&self, profile: &mut Profile<'_>) {
        let own = profile.access.certificate.as_ref();
        profile.is_closed |= self.is_secret_disputed && own.is_none_or(|own| own.secret.is_none());
        profile.is_closed |=
            self.is_subject_disputed && own.is_none_or(|own| own.subject.is_none());
        profile.access.certificate = Some(self.effective(own));
    }

    fn effective(&self, own: Option<&ClientCertificate>) -> ClientCertificate {
        let is_kept = |own: &&ClientCertificate| {
            own.verify == Verify::On || own.subject.is_some() || self.is_secret_disputed
        };
        own.filter(is_kept).map_or_else(|| self.shared.clone(), |own| tightened(own, &self.shared))
    }

    /// Describes how an Ingress with these settings fares differently than in ingress-nginx.
    pub(crate) fn conflict(&self, own: &ClientCertificate) -> Option<String> {
        if self.is_secret_disputed || self.is_subject_disputed {
            let name = if self.is_secret_disputed { "secret" } else { "match-cn" };
            return Some(format!(
                "its oldest Ingresses differ in auth-tls-{name}, so each keeps its own, and those \
                 without one get 503; give all the same value"
            ));
        }
        let own = self.effective(Some(own));
        let shared = &self.shared;
        let differences = [
            (own.secret != shared.secret, "secret"),
            (shared.subject.is_some() && own.subject != shared.subject, "match-cn"),
            (own.depth != shared.depth, "verify-depth"),
            (own.pass_to_backend != shared.pass_to_backend, "pass-certificate-to-upstream"),
        ];
        let (_, name) = differences.into_iter().find(|(differs, _)| *differs)?;
        (shared.verify != Verify::Off).then(|| {
            format!(
                "this Ingress's own auth-tls-{name} applies to its paths, where ingress-nginx would \
                 take that of the oldest Ingress; give both the same value, unless that is meant"
            )
        })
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
