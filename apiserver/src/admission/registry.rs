//! The table of admission plugins, with Kubernetes' names and order, and the selection of enabled
//! plugins.

use kontiki_admission::Configuration;
use kontiki_resources::kinds::validate_toleration_lists;

use super::{
    DynPlugin, backup_hooks, certificates, conversion_gate, default_ingress_class,
    default_toleration_seconds, device_access, dns_address, dns_settings, images, limit_ranger,
    namespace_lifecycle, node_restriction, optional, owner_references, placement, pod_network,
    pod_resize, pod_security, pod_topology_labels, policy_params, priority, rbac_escalation,
    runtime_class, server_tokens, service_account, storage, taint_nodes_by_condition,
    upgrade_orders, volume_gate,
};

/// A plugin in the table.
struct Registration {
    /// Upstream's name; empty for plugins that are always on.
    name: &'static str,
    /// Whether the plugin is enabled by default.
    default: bool,
    /// The implementation, or `None` if the chain does not call the plugin.
    plugin: Option<&'static dyn DynPlugin>,
}

const fn enabled(name: &'static str, plugin: &'static dyn DynPlugin) -> Registration {
    Registration { name, default: true, plugin: Some(plugin) }
}

const fn disabled(name: &'static str, plugin: &'static dyn DynPlugin) -> Registration {
    Registration { name, default: false, plugin: Some(plugin) }
}

/// Returns an entry without an implementation, for a plugin that is implemented elsewhere or that
/// does nothing under upstream's default feature gates.
const fn name_only(name: &'static str) -> Registration {
    Registration { name, default: true, plugin: None }
}

/// Implemented by [`crate::quota`], in the write itself.
pub(super) const RESOURCE_QUOTA: &str = "ResourceQuota";
/// This plugin also applies to Bindings, which do not pass through the chain.
pub(super) const POD_TOPOLOGY_LABELS: &str = "PodTopologyLabels";
/// Implemented by [`super::policies`], which have a state of their own.
pub(super) const MUTATING_POLICY: &str = "MutatingAdmissionPolicy";
pub(super) const VALIDATING_POLICY: &str = "ValidatingAdmissionPolicy";
/// Implemented by [`super::webhooks`], which have a state of their own.
pub(super) const MUTATING_WEBHOOK: &str = "MutatingAdmissionWebhook";
pub(super) const VALIDATING_WEBHOOK: &str = "ValidatingAdmissionWebhook";
/// Implemented by the verb `create`, because plugins cannot write.
pub(super) const AUTO_PROVISION: &str = "NamespaceAutoProvision";
/// EventRateLimit and ImagePolicyWebhook have no default settings, so they must be configured when
/// enabled.
const EVENT_RATE_LIMIT: &str = "EventRateLimit";
const IMAGE_POLICY: &str = "ImagePolicyWebhook";
/// Enabling this plugin is an error, because Kontiki's nodes declare no features.
const DECLARED_FEATURES: &str = "NodeDeclaredFeatureValidator";

/// All plugins, in upstream's order.
static PLUGINS: &[Registration] = &[
    Registration { default: false, ..name_only("AlwaysAdmit") },
    Registration { default: false, ..name_only(AUTO_PROVISION) },
    enabled("NamespaceLifecycle", &namespace_lifecycle::NamespaceLifecycle),
    disabled("NamespaceExists", &optional::NamespaceExists),
    disabled("LimitPodHardAntiAffinityTopology", &placement::LimitPodHardAntiAffinityTopology),
    enabled("LimitRanger", &limit_ranger::LimitRanger),
    enabled("ServiceAccount", &service_account::ServiceAccount),
    enabled("NodeRestriction", &node_restriction::NodeRestriction),
    enabled("", &rbac_escalation::RbacEscalation),
    enabled("", &policy_params::PolicyParams),
    enabled("", &device_access::DeviceAccess),
    enabled("", &conversion_gate::ConversionGate),
    enabled("", &backup_hooks::BackupHooks),
    enabled("", &volume_gate::VolumeGate),
    enabled("", &pod_network::PodNetwork),
    enabled("", &dns_address::DnsAddress),
    enabled("", &dns_settings::DnsSettings),
    enabled("", &server_tokens::ServerTokens),
    enabled("", &upgrade_orders::UpgradeOrders),
    enabled("TaintNodesByCondition", &taint_nodes_by_condition::TaintNodesByCondition),
    disabled("AlwaysPullImages", &images::AlwaysPullImages),
    disabled(IMAGE_POLICY, &images::ImagePolicyWebhook),
    enabled("PodSecurity", &pod_security::PodSecurity),
    disabled("PodNodeSelector", &placement::PodNodeSelector),
    enabled("Priority", &priority::Priority),
    enabled("DefaultTolerationSeconds", &default_toleration_seconds::DefaultTolerationSeconds),
    disabled("PodTolerationRestriction", &placement::PodTolerationRestriction),
    disabled(EVENT_RATE_LIMIT, &optional::EventRateLimit),
    disabled("ExtendedResourceToleration", &optional::ExtendedResourceToleration),
    enabled("DefaultStorageClass", &storage::DefaultStorageClass),
    enabled("StorageObjectInUseProtection", &storage::StorageObjectInUseProtection),
    name_only("PodGroupProtection"),
    disabled(
        "OwnerReferencesPermissionEnforcement",
        &owner_references::OwnerReferencesPermissionEnforcement,
    ),
    enabled("PersistentVolumeClaimResize", &storage::PersistentVolumeClaimResize),
    enabled("RuntimeClass", &runtime_class::RuntimeClass),
    enabled("CertificateApproval", &certificates::CertificateApproval),
    enabled("CertificateSigning", &certificates::CertificateSigning),
    name_only("ClusterTrustBundleAttest"),
    enabled("CertificateSubjectRestriction", &certificates::CertificateSubjectRestriction),
    enabled("DefaultIngressClass", &default_ingress_class::DefaultIngressClass),
    disabled("DenyServiceExternalIPs", &optional::DenyServiceExternalIps),
    enabled(POD_TOPOLOGY_LABELS, &pod_topology_labels::PodTopologyLabels),
    name_only("PodGroupWorkloadExists"),
    Registration { default: false, ..name_only(DECLARED_FEATURES) },
    name_only("JobValidation"),
    enabled("PodResizeValidator", &pod_resize::PodResizeValidator),
    name_only(MUTATING_POLICY),
    name_only(MUTATING_WEBHOOK),
    name_only(VALIDATING_POLICY),
    name_only(VALIDATING_WEBHOOK),
    name_only(RESOURCE_QUOTA),
    disabled("AlwaysDeny", &optional::AlwaysDeny),
];

/// An error in the flags or in the settings of plugins.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PluginError {
    /// No plugin has that name.
    #[error("{flag} plugin {name:?} is unknown")]
    Unknown {
        /// The flag that contains the unknown name.
        flag: &'static str,
        name: String,
    },
    /// A plugin is both enabled and disabled.
    #[error("[{0}] in enable-admission-plugins and disable-admission-plugins overlapped")]
    Overlap(String),
    #[error("Kontiki does not have the plugin {0}; remove it from --enable-admission-plugins")]
    Unsupported(&'static str),
    #[error("the admission plugin {0} needs settings in --admission-control-config-file")]
    NotConfigured(&'static str),
    #[error(
        "--admission-control-config-file names the plugin {0}, which is off; add it to \
         --enable-admission-plugins, or remove its entry"
    )]
    NotEnabled(String),
    #[error("--admission-control-config-file: plugin PodTolerationRestriction: {0}")]
    Tolerations(String),
}

/// The plugins that are on.
pub(super) struct Selection(Vec<&'static Registration>);

impl Selection {
    /// Selects the default plugins plus `enable` and minus `disable`, and validates the names and
    /// settings.
    pub(super) fn new(
        enable: &[String],
        disable: &[String],
        settings: &Configuration,
    ) -> Result<Selection, PluginError> {
        check_names("enable-admission-plugins", enable)?;
        check_names("disable-admission-plugins", disable)?;
        check_names("admission-control-config-file", &settings.plugins)?;
        let both: Vec<&str> =
            enable.iter().filter(|name| disable.contains(name)).map(String::as_str).collect();
        if !both.is_empty() {
            return Err(PluginError::Overlap(both.join(" ")));
        }
        let named =
            |names: &[String], plugin: &Registration| names.iter().any(|name| name == plugin.name);
        let runs = |plugin: &&Registration| {
            !named(disable, plugin) && (plugin.default || named(enable, plugin))
        };
        let selection = Selection(PLUGINS.iter().filter(runs).collect());
        if selection.has(DECLARED_FEATURES) {
            return Err(PluginError::Unsupported(DECLARED_FEATURES));
        }
        selection.check_settings(settings)?;
        Ok(selection)
    }

    fn check_settings(&self, settings: &Configuration) -> Result<(), PluginError> {
        if let Some(name) = settings.plugins.iter().find(|name| !self.has(name)) {
            return Err(PluginError::NotEnabled(name.clone()));
        }
        for (name, is_missing) in [
            (EVENT_RATE_LIMIT, settings.event_rate_limit.is_none()),
            (IMAGE_POLICY, settings.image_policy.is_none()),
        ] {
            if is_missing && self.has(name) {
                return Err(PluginError::NotConfigured(name));
            }
        }
        let lists = kontiki_json::to_value(&settings.tolerations).expect("texts and numbers");
        let errors = validate_toleration_lists(&lists);
        if errors.is_empty() { Ok(()) } else { Err(PluginError::Tolerations(errors.aggregate())) }
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|plugin| plugin.name == name)
    }

    pub(super) fn plugins(&self) -> Vec<&'static dyn DynPlugin> {
        self.0.iter().filter_map(|plugin| plugin.plugin).collect()
    }
}

fn check_names<'a>(
    flag: &'static str,
    names: impl IntoIterator<Item = &'a String>,
) -> Result<(), PluginError> {
    let known = |name: &str| !name.is_empty() && PLUGINS.iter().any(|plugin| plugin.name == name);
    let unknown = names.into_iter().find(|name| !known(name));
    unknown.map_or(Ok(()), |name| Err(PluginError::Unknown { flag, name: name.clone() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(list: &[&str]) -> Vec<String> {
        list.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn flags_enable_and_disable_plugins() {
        let count = |enable: &[&str], disable: &[&str]| {
            Selection::new(&names(enable), &names(disable), &Configuration::default())
                .map(|selection| selection.plugins().len())
        };
        let default = count(&[], &[]).unwrap();
        assert_eq!(count(&["AlwaysPullImages"], &[]), Ok(default + 1));
        assert_eq!(count(&["LimitRanger"], &["PodSecurity"]), Ok(default - 1));
        let texts =
            |enable: &[&str], disable: &[&str]| count(enable, disable).unwrap_err().to_string();
        assert_eq!(texts(&["X"], &[]), "enable-admission-plugins plugin \"X\" is unknown");
        assert_eq!(
            texts(&["PodSecurity"], &["PodSecurity"]),
            "[PodSecurity] in enable-admission-plugins and disable-admission-plugins overlapped"
        );
    }

    #[test]
    fn settings_have_to_fit_the_plugins() {
        let tolerations = "{name: PodTolerationRestriction, configuration: {kind: Configuration, \
            apiVersion: podtolerationrestriction.admission.k8s.io/v1alpha1, default: [{value: a}]}}";
        for (enable, entry, expected) in [
            (DECLARED_FEATURES, "", "Kontiki does not have"),
            (EVENT_RATE_LIMIT, "", "EventRateLimit needs settings"),
            (IMAGE_POLICY, "{name: ImagePolicyWebhook}", "ImagePolicyWebhook needs settings"),
            ("AlwaysAdmit", "{name: PodNodeSelector}", "PodNodeSelector, which is off"),
            ("AlwaysAdmit", "{name: X}", "config-file plugin \"X\" is unknown"),
            ("PodTolerationRestriction", tolerations, "default[0].operator: Invalid value"),
        ] {
            let head = "apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration";
            let mut settings = Configuration::default();
            settings.add_defaults(&format!("{head}\nplugins: [{entry}]"), &[]).unwrap();
            let error = Selection::new(&names(&[enable]), &[], &settings).err().unwrap();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
