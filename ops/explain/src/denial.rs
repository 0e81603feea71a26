//! Why the API refuses a pod.
//!
//! Kubernetes gives all these causes one code and one reason, and a condition or an Event keeps only
//! the message. So its wording is read here, and nowhere else.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denial {
    QuotaExceeded,
    /// A ResourceQuota counts a resource that a container does not name.
    QuotaUnspecified,
    PodSecurity,
    /// The user may not create pods. A controller still may.
    Permission,
    ServiceAccount,
    Webhook,
    LimitRange,
    Other,
}

/// The first match counts: the name of a user can contain "serviceaccount".
const PHRASES: [(&str, Denial); 7] = [
    ("exceeded quota", Denial::QuotaExceeded),
    ("failed quota", Denial::QuotaUnspecified),
    ("violates PodSecurity", Denial::PodSecurity),
    ("cannot create resource \"pods\"", Denial::Permission),
    ("serviceaccount", Denial::ServiceAccount),
    ("failed calling webhook", Denial::Webhook),
    ("usage per", Denial::LimitRange),
];

impl Denial {
    pub(crate) fn from_message(message: &str) -> Denial {
        let found = PHRASES.iter().find(|(phrase, _)| message.contains(phrase));
        found.map_or(Denial::Other, |(_, denial)| *denial)
    }

    /// `None` if the request has failed for another reason.
    pub(crate) fn from_error(error: &kontiki_client::Error) -> Option<Denial> {
        match error {
            kontiki_client::Error::Api { code: 400 | 403 | 422, message, .. } => {
                Some(Denial::from_message(message))
            }
            _ => None,
        }
    }

    pub(crate) fn remedy(self) -> &'static str {
        match self {
            Denial::QuotaExceeded => {
                "raise the ResourceQuota, lower the requests, or delete other pods"
            }
            Denial::QuotaUnspecified => {
                "give each container the requests and limits that the ResourceQuota counts"
            }
            Denial::PodSecurity => {
                "change the template's securityContext, or the namespace's pod security level"
            }
            Denial::ServiceAccount => "create the ServiceAccount, or correct serviceAccountName",
            Denial::Webhook => "repair the webhook; `kontiki doctor` checks its Service",
            Denial::LimitRange => "bring requests and limits within the namespace's LimitRange",
            Denial::Permission | Denial::Other => {
                "change the template so that its pods are accepted"
            }
        }
    }
}
