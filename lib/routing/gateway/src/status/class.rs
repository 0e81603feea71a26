//! The status of a GatewayClass, with the features that the cluster has.

use std::collections::BTreeSet;

use jiff::Timestamp;
use kontiki_json::{Value, json};

use super::conditions::{Condition, Writer, changed};
use crate::{
    misplaced_guards,
    problem::Reason,
    types::{CONTROLLER, GatewayClass},
};

/// The release of Gateway API that is implemented.
const RELEASE: (u32, u32) = (1, 6);

/// The first release with the current `supportedFeatures`. Earlier CRDs lack the field or give it
/// another type.
const FEATURES_SINCE: (u32, u32) = (1, 4);

/// The extended features of each kind. The name of a kind is also reported as a feature.
const FEATURES: &[(&str, &[&str])] = &[
    ("BackendTLSPolicy", &["BackendTLSPolicySANValidation"]),
    ("GRPCRoute", &["GRPCRouteNamedRouteRule"]),
    (
        "Gateway",
        &[
            "GatewayAddressEmpty",
            "GatewayBackendClientCertificate",
            "GatewayFrontendClientCertificateValidation",
            "GatewayFrontendClientCertificateValidationInsecureFallback",
            "GatewayHTTPListenerIsolation",
            "GatewayHTTPSListenerDetectMisdirectedRequests",
            "GatewayInfrastructurePropagation",
            "GatewayPort8080",
        ],
    ),
    (
        "HTTPRoute",
        &[
            "HTTPRoute303RedirectStatusCode",
            "HTTPRoute307RedirectStatusCode",
            "HTTPRoute308RedirectStatusCode",
            "HTTPRouteBackendProtocolH2C",
            "HTTPRouteBackendProtocolWebSocket",
            "HTTPRouteBackendRequestHeaderModification",
            "HTTPRouteBackendTimeout",
            "HTTPRouteCORS",
            "HTTPRouteDestinationPortMatching",
            "HTTPRouteHostRewrite",
            "HTTPRouteMethodMatching",
            "HTTPRouteNamedRouteRule",
            "HTTPRouteParentRefPort",
            "HTTPRoutePathRedirect",
            "HTTPRoutePathRewrite",
            "HTTPRoutePortRedirect",
            "HTTPRouteQueryParamMatching",
            "HTTPRouteRequestMirror",
            "HTTPRouteRequestMultipleMirrors",
            "HTTPRouteRequestPercentageMirror",
            "HTTPRouteRequestTimeout",
            "HTTPRouteResponseHeaderModification",
            "HTTPRouteSchemeRedirect",
        ],
    ),
    ("ListenerSet", &[]),
    ("ReferenceGrant", &[]),
    ("TCPRoute", &[]),
    ("TLSRoute", &["TLSRouteModeMixed", "TLSRouteModeTerminate"]),
    ("UDPRoute", &[]),
];

const EXPERIMENTAL_FEATURES: [&str; 3] =
    ["HTTPRouteRetry", "HTTPRouteRetryBackendTimeout", "HTTPRouteRetryConnectionError"];

/// The Gateway API CRDs that are installed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Definitions {
    pub kinds: BTreeSet<String>,
    /// The bundle versions of the CRDs, such as `v1.6.1`.
    pub bundle_versions: BTreeSet<String>,
    /// Whether the HTTPRoute CRD comes from the experimental channel.
    pub experimental: bool,
    /// Whether Gateways get addresses of their own.
    pub has_pool: bool,
}

impl Definitions {
    fn features(&self) -> BTreeSet<&'static str> {
        let mut features = BTreeSet::new();
        for (kind, extended) in FEATURES.iter().filter(|(kind, _)| self.kinds.contains(*kind)) {
            features.insert(*kind);
            features.extend(extended.iter().copied());
        }
        if self.experimental {
            features.extend(EXPERIMENTAL_FEATURES);
        }
        if self.has_pool {
            features.insert("GatewayStaticAddresses");
        }
        features
    }
}

fn release(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.strip_prefix('v')?.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

/// Returns the new status of a GatewayClass, or `None` if the status is up to date or the class
/// belongs to another controller.
pub fn class_status(
    class: &GatewayClass,
    definitions: &Definitions,
    now: Timestamp,
) -> Option<Value> {
    if class.spec.controller_name != CONTROLLER {
        return None;
    }
    let refusal =
        class.spec.parameters_ref.as_ref().map(|_| {
            Reason::InvalidParameters.with("Kontiki has no parameters; remove parametersRef")
        });
    let versions = &definitions.bundle_versions;
    let releases: BTreeSet<_> = versions.iter().map(|version| release(version)).collect();
    let unsupported = (releases != BTreeSet::from([Some(RELEASE)])).then(|| {
        let (major, minor) = RELEASE;
        Reason::UnsupportedVersion.with(format!(
            "the definitions have the versions {versions:?}; only what they have in common with \
             v{major}.{minor} is served"
        ))
    });
    let conditions = [
        Condition::true_unless("Accepted", refusal.or_else(|| misplaced_guards::on(class))),
        Condition::true_unless("SupportedVersion", unsupported),
    ];
    let old = class.status.value();
    let mut fields =
        vec![("conditions", Writer::new(&class.metadata, now).conditions(&old, &conditions))];
    // The newest release decides, because an upgrade leaves the CRDs of experimental kinds behind.
    if releases.iter().flatten().next_back().is_none_or(|newest| *newest >= FEATURES_SINCE) {
        let features = definitions.features().into_iter().map(|name| json!({"name": name}));
        fields.push(("supportedFeatures", features.collect()));
    }
    changed(&old, fields)
}
