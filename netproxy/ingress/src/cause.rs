//! Why a request has failed, for the access log, a metric and Events.

/// The cause of a failure. It has the same name in the access log, the metric and Events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    NoReadyPod,
    NoValidBackend,
    BackendNameRefused,
    ConnectionRefused,
    ConnectTimeout,
    PodUnreachable,
    PodTlsFailed,
    PodClosed,
    PodTimeout,
    InvalidResponse,
    BrokenResponse,
    PodStatus,
    RuleStatus,
    RestrictionNotEnforced,
    ObjectUnusable,
    AuthenticationFailed,
    OverLimit,
    PasswordsBusy,
    NoSpace,
    Dropped,
}

impl Cause {
    pub(crate) fn name(self) -> String {
        format!("{self:?}")
    }

    /// Returns whether the client fails to get its response, regardless of the recorded status.
    pub(crate) fn breaks_response(self) -> bool {
        matches!(self, Cause::BrokenResponse | Cause::Dropped)
    }

    /// Returns a description of the failure and its remedy.
    pub(crate) fn explanation(self) -> &'static str {
        match self {
            Cause::NoReadyPod => {
                "the Service is missing or has no ready pod; ask `kontiki why` about it"
            }
            Cause::NoValidBackend => "the rule has no valid backend; read the status of the route",
            Cause::BackendNameRefused => {
                "the backend's name has no address that may be connected to; correct the name"
            }
            Cause::ConnectionRefused => {
                "the pod refuses connections; compare the Service's targetPort with the port and the \
                 address that the application listens on"
            }
            Cause::ConnectTimeout => {
                "the pod does not answer connections; check that its NetworkPolicies admit the \
                 proxy, and that nodes reach each other"
            }
            Cause::PodUnreachable => {
                "there is no way to the pod; check its node and the pod network"
            }
            Cause::PodTlsFailed => {
                "TLS to the pod fails; check that it speaks TLS, and the certificates of both sides"
            }
            Cause::PodClosed => {
                "the pod closes connections without a response; read its log, and check its protocol"
            }
            Cause::PodTimeout => {
                "the pod does not respond in time; read its log, or raise the timeout"
            }
            Cause::InvalidResponse => {
                "the pod's response is not valid HTTP; check backend-protocol or the appProtocol"
            }
            Cause::BrokenResponse => {
                "the pod's response breaks off; read its log, or raise the timeout"
            }
            Cause::PodStatus => "the pod itself answers with this status; read its log",
            Cause::RuleStatus => "a snippet answers with this status; remove its `return`",
            Cause::RestrictionNotEnforced => {
                "a restriction of access is not understood, or is another namespace's; \
                 correct what the status or the Events of the host's Ingresses name"
            }
            Cause::ObjectUnusable => {
                "a Secret or ConfigMap that an annotation names is missing or invalid; create or \
                 correct it"
            }
            Cause::AuthenticationFailed => {
                "the service of auth-url gives no answer of 2xx, 401 or 403; the response says more"
            }
            Cause::OverLimit => {
                "clients are over a limit; raise limit-rps, limit-rpm or limit-connections"
            }
            Cause::PasswordsBusy => {
                "too many passwords wait for a check; slow guessing with limit-rpm"
            }
            Cause::Dropped => {
                "the node has dropped the connection to make room, or after a restart; raise \
                 --ingress-memory or --ingress-drain-timeout"
            }
            Cause::NoSpace => {
                "the node cannot store the upload; free its disk, or turn proxy-request-buffering off"
            }
        }
    }
}
