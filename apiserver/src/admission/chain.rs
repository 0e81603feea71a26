//! The chain of admission plugins: upstream's names and order, switched by flags.

use kontiki_api::Status;
use kontiki_json::Value;

use super::{
    Attributes, DynPlugin, Operation, certificates, conversion_gate, default_ingress_class,
    default_toleration_seconds, device_access, limit_ranger, namespace_lifecycle, node_restriction,
    optional, pod_network, pod_security, pod_topology_labels,
    policies::Policies,
    policy_params, priority, rbac_escalation, runtime_class, server_tokens, service_account,
    storage, taint_nodes_by_condition,
    webhooks::{Calls, Webhooks},
};
use crate::{cluster_reader::ClusterReader, webhook_client::Network};

/// A plugin in the table.
struct Registration {
    /// Upstream's name; empty for plugins that are always on.
    name: &'static str,
    /// Whether it is on by default.
    default: bool,
    /// `None` if it has no effect here.
    plugin: Option<&'static dyn DynPlugin>,
}

const fn enabled(name: &'static str, plugin: &'static dyn DynPlugin) -> Registration {
    Registration { name, default: true, plugin: Some(plugin) }
}

const fn disabled(name: &'static str, plugin: &'static dyn DynPlugin) -> Registration {
    Registration { name, default: false, plugin: Some(plugin) }
}

/// A plugin that flags may name and that is implemented elsewhere or not at all.
const fn without_effect(name: &'static str) -> Registration {
    Registration { name, default: true, plugin: None }
}

/// Implemented by [`crate::quota`], in the write itself.
const RESOURCE_QUOTA: &str = "ResourceQuota";
/// Also concerns Bindings, which plugins do not see.
const POD_TOPOLOGY_LABELS: &str = "PodTopologyLabels";
/// Implemented by [`Policies`], which have a state of their own.
const MUTATING_POLICY: &str = "MutatingAdmissionPolicy";
const VALIDATING_POLICY: &str = "ValidatingAdmissionPolicy";
/// Implemented by [`Webhooks`], likewise.
const MUTATING_WEBHOOK: &str = "MutatingAdmissionWebhook";
const VALIDATING_WEBHOOK: &str = "ValidatingAdmissionWebhook";

/// All plugins, in upstream's order.
static PLUGINS: &[Registration] = &[
    enabled("NamespaceLifecycle", &namespace_lifecycle::NamespaceLifecycle),
    enabled("LimitRanger", &limit_ranger::LimitRanger),
    enabled("ServiceAccount", &service_account::ServiceAccount),
    enabled("NodeRestriction", &node_restriction::NodeRestriction),
    enabled("", &rbac_escalation::RbacEscalation),
    enabled("", &policy_params::PolicyParams),
    enabled("", &device_access::DeviceAccess),
    enabled("", &conversion_gate::ConversionGate),
    enabled("", &pod_network::PodNetwork),
    enabled("", &server_tokens::ServerTokens),
    enabled("TaintNodesByCondition", &taint_nodes_by_condition::TaintNodesByCondition),
    disabled("AlwaysPullImages", &optional::AlwaysPullImages),
    enabled("PodSecurity", &pod_security::PodSecurity),
    enabled("Priority", &priority::Priority),
    enabled("DefaultTolerationSeconds", &default_toleration_seconds::DefaultTolerationSeconds),
    disabled("ExtendedResourceToleration", &optional::ExtendedResourceToleration),
    enabled("DefaultStorageClass", &storage::DefaultStorageClass),
    enabled("StorageObjectInUseProtection", &storage::StorageObjectInUseProtection),
    enabled("PersistentVolumeClaimResize", &storage::PersistentVolumeClaimResize),
    enabled("RuntimeClass", &runtime_class::RuntimeClass),
    enabled("CertificateApproval", &certificates::CertificateApproval),
    enabled("CertificateSigning", &certificates::CertificateSigning),
    without_effect("ClusterTrustBundleAttest"),
    enabled("CertificateSubjectRestriction", &certificates::CertificateSubjectRestriction),
    enabled("DefaultIngressClass", &default_ingress_class::DefaultIngressClass),
    enabled(POD_TOPOLOGY_LABELS, &pod_topology_labels::PodTopologyLabels),
    disabled("DenyServiceExternalIPs", &optional::DenyServiceExternalIps),
    without_effect(MUTATING_POLICY),
    without_effect(MUTATING_WEBHOOK),
    without_effect(VALIDATING_POLICY),
    without_effect(VALIDATING_WEBHOOK),
    without_effect(RESOURCE_QUOTA),
    disabled("AlwaysDeny", &optional::AlwaysDeny),
];

/// An error in the flags.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PluginError {
    /// No plugin has that name.
    #[error("{flag} plugin {name:?} is unknown")]
    Unknown {
        /// Which flag says it.
        flag: &'static str,
        name: String,
    },
    /// One name is in both flags.
    #[error("[{0}] in enable-admission-plugins and disable-admission-plugins overlapped")]
    Overlap(String),
}

/// The plugins in use.
pub struct Chain {
    plugins: Vec<&'static dyn DynPlugin>,
    mutating: Option<Policies>,
    mutating_webhooks: Option<Webhooks>,
    validating: Option<Policies>,
    validating_webhooks: Option<Webhooks>,
    charges: bool,
    labels_bindings: bool,
}

impl Chain {
    /// The default plugins, changed by the flags.
    pub fn select(enable: &[String], disable: &[String]) -> Result<Chain, PluginError> {
        let flags = [("enable-admission-plugins", enable), ("disable-admission-plugins", disable)];
        for (flag, names) in flags {
            let known =
                |name: &str| !name.is_empty() && PLUGINS.iter().any(|plugin| plugin.name == name);
            if let Some(name) = names.iter().find(|name| !known(name)) {
                return Err(PluginError::Unknown { flag, name: name.clone() });
            }
        }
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
        let is_enabled = |wanted: &str| !disable.iter().any(|name| name == wanted);
        Ok(Chain {
            plugins: PLUGINS.iter().filter(runs).filter_map(|plugin| plugin.plugin).collect(),
            mutating: is_enabled(MUTATING_POLICY).then(Policies::mutating),
            mutating_webhooks: is_enabled(MUTATING_WEBHOOK).then(Webhooks::mutating),
            validating: is_enabled(VALIDATING_POLICY).then(Policies::validating),
            validating_webhooks: is_enabled(VALIDATING_WEBHOOK).then(Webhooks::validating),
            charges: is_enabled(RESOURCE_QUOTA),
            labels_bindings: is_enabled(POD_TOPOLOGY_LABELS),
        })
    }

    /// Whether writes are charged to resource quotas.
    pub(crate) fn charges_quotas(&self) -> bool {
        self.charges
    }

    /// Applies the policies and webhooks in the caches to the requests that follow.
    pub(crate) fn refresh(&self, network: &Network) {
        let (policies, webhooks) = (&self.mutating, &self.mutating_webhooks);
        policies.iter().chain(&self.validating).for_each(|all| all.refresh(&network.caches));
        webhooks.iter().chain(&self.validating_webhooks).for_each(|all| all.refresh(network));
    }

    pub async fn mutate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &mut Attributes<'_>,
    ) -> Result<(), Status> {
        let mut calls = Calls::default();
        if self.mutate_once(cluster, attributes, &mut calls).await? {
            // Plugins, some policies and some webhooks look at the object again.
            calls.again = true;
            self.mutate_once(cluster, attributes, &mut calls).await?;
        }
        Ok(())
    }

    /// Returns whether a policy or a webhook has changed the object.
    async fn mutate_once(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &mut Attributes<'_>,
        calls: &mut Calls,
    ) -> Result<bool, Status> {
        for plugin in &self.plugins {
            plugin.mutate(cluster, attributes).await?;
        }
        let mut changed = false;
        if let Some(policies) = &self.mutating {
            changed = policies.mutate(cluster, attributes, calls.again).await?;
        }
        Ok(self.call_mutating_webhooks(cluster, attributes, calls).await? || changed)
    }

    /// Returns whether the object has changed.
    async fn call_mutating_webhooks(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &mut Attributes<'_>,
        calls: &mut Calls,
    ) -> Result<bool, Status> {
        let Some(webhooks) = &self.mutating_webhooks else { return Ok(false) };
        let Some(object) = webhooks.mutate(cluster, attributes, calls).await? else {
            return Ok(false);
        };
        *attributes.object = object;
        Ok(true)
    }

    pub async fn validate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        if attributes.operation == Operation::Delete
            && let Some(webhooks) = &self.mutating_webhooks
        {
            // They cannot change anything, but refuse the deletion.
            webhooks.mutate(cluster, attributes, &mut Calls::default()).await?;
        }
        self.validate_built_in(cluster, attributes).await?;
        self.validate_extensions(cluster, attributes).await
    }

    /// Runs validating admission without policies and webhooks.
    pub(crate) async fn validate_built_in(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        for plugin in &self.plugins {
            plugin.validate(cluster, attributes).await?;
        }
        Ok(())
    }

    /// Gives a Binding the labels that its pod gets from the node.
    pub(crate) fn label_binding(&self, cluster: ClusterReader<'_>, binding: &mut Value) {
        if self.labels_bindings {
            pod_topology_labels::label_binding(cluster, binding);
        }
    }

    /// Whether there are policies with bindings, or webhooks.
    pub(crate) fn has_extensions(&self) -> bool {
        let mut webhooks = self.mutating_webhooks.iter().chain(&self.validating_webhooks);
        self.validating.as_ref().is_some_and(Policies::exist) || webhooks.any(Webhooks::exist)
    }

    /// Runs policies and webhooks only, for requests whose object is not stored.
    pub(crate) async fn admit_unstored(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &mut Attributes<'_>,
    ) -> Result<(), Status> {
        let mut calls = Calls::default();
        if self.call_mutating_webhooks(cluster, attributes, &mut calls).await? {
            calls.again = true;
            self.call_mutating_webhooks(cluster, attributes, &mut calls).await?;
        }
        self.validate_extensions(cluster, attributes).await
    }

    async fn validate_extensions(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        if let Some(policies) = &self.validating {
            policies.validate(cluster, attributes).await?;
        }
        match &self.validating_webhooks {
            Some(webhooks) => webhooks.validate(cluster, attributes).await,
            None => Ok(()),
        }
    }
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
            Chain::select(&names(enable), &names(disable)).map(|chain| chain.plugins.len())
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
}
