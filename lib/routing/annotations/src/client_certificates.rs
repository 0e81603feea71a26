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

use crate::{access, canary::is_canary, names, paths, profile::Profile};

/// The settings for a whole host.
pub(crate) struct HostCertificates {
    shared: ClientCertificate,
    /// Whether the two [`oldest`] Ingresses name different Secrets.
    is_secret_disputed: bool,
    is_subject_disputed: bool,
}

/// Returns the oldest Ingress here, where canaries come last, and the oldest in ingress-nginx, where
/// pathless ones do.
pub(crate) fn oldest<'a, T: Copy>(
    host: &Host,
    asking: &[T],
    ingress: impl Fn(T) -> &'a Ingress,
) -> Option<[T; 2]> {
    let here = asking.iter().min_by_key(|each| {
        let ingress = ingress(**each);
        (is_canary(ingress), names::seniority(ingress))
    })?;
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
        let pass_to_backend = here.pass_to_backend || in_nginx.pass_to_backend;
        let shared = ClientCertificate { depth, pass_to_backend, ..tightened(here, in_nginx) };
        let other = tightened(in_nginx, here);
        Some(HostCertificates {
            is_secret_disputed: shared.secret != other.secret,
            is_subject_disputed: shared.subject != other.subject,
            shared,
        })
    }

    /// Gives an Ingress the settings for its rules.
    pub(crate) fn apply(&self, host: &Host, profile: &mut Profile<'_>) {
        profile.is_closed |= self.closes(host, profile);
        profile.access.certificate = Some(self.effective(profile.access.certificate.as_ref()));
    }

    /// Whether an Ingress would inherit a disputed value, where either choice admits clients that
    /// the other refuses. Rules for ACME challenges ask for no certificate.
    fn closes(&self, host: &Host, profile: &Profile<'_>) -> bool {
        let own = profile.access.certificate.as_ref();
        let inherits = self.is_secret_disputed && own.is_none_or(|own| own.secret.is_none())
            || self.is_subject_disputed && own.is_none_or(|own| own.subject.is_none());
        let rules = || paths::rules_for_host(profile.ingress, host);
        let is_solver =
            || rules().next().is_some() && rules().all(|rule| access::is_exempt(rule.text));
        inherits && !is_solver()
    }

    fn effective(&self, own: Option<&ClientCertificate>) -> ClientCertificate {
        let is_kept = |own: &&ClientCertificate| {
            own.verify == Verify::On || own.subject.is_some() || self.is_secret_disputed
        };
        own.filter(is_kept).map_or_else(|| self.shared.clone(), |own| tightened(own, &self.shared))
    }

    /// Describes how an Ingress fares differently than in ingress-nginx.
    pub(crate) fn conflict(&self, host: &Host, profile: &Profile<'_>) -> Option<String> {
        let own = profile.access.certificate.as_ref();
        let is_disputed = self.is_secret_disputed || self.is_subject_disputed;
        if is_disputed && own.is_some() || self.closes(host, profile) {
            let name = if self.is_secret_disputed { "secret" } else { "match-cn" };
            return Some(format!(
                "its oldest Ingresses differ in auth-tls-{name}, so each keeps its own, and those \
                 without one get 503; give all the same value"
            ));
        }
        let shared = &self.shared;
        let inherits_subject = own?.subject.is_none() && shared.subject.is_some();
        let remark = if inherits_subject { ", whose auth-tls-match-cn still applies" } else { "" };
        let own = self.effective(own);
        let differences = [
            (own.verify != shared.verify, "verify-client"),
            (own.secret != shared.secret, "secret"),
            (own.subject != shared.subject, "match-cn"),
            (own.depth != shared.depth, "verify-depth"),
            (own.pass_to_backend != shared.pass_to_backend, "pass-certificate-to-upstream"),
        ];
        let differing = differences.into_iter().filter(|(differs, _)| *differs);
        let names: Vec<_> = differing.map(|(_, name)| format!("auth-tls-{name}")).collect();
        (!names.is_empty()).then(|| {
            format!(
                "this Ingress keeps its own {} for its paths, where ingress-nginx would follow the \
                 oldest Ingress{remark}; give both the same values, unless that is meant",
                names.join(" and ")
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
