//! Optional features of the container runtime, from its status. Runtimes that are older than a
//! feature do not report it.

use std::{collections::BTreeMap, fs, path::Path};

use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::{NodeFeatures, NodeRuntimeHandler, NodeRuntimeHandlerFeatures};

use crate::{Error, Runtime};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Features {
    /// By runtime handler; the name of the default handler is empty.
    handlers: BTreeMap<String, cri::RuntimeHandlerFeatures>,
    /// Whether it supports `supplementalGroupsPolicy: Strict`.
    pub supplemental_groups_policy: bool,
}

impl Features {
    /// Reads the features from a runtime's status.
    pub fn from_status(status: cri::StatusResponse) -> Features {
        let handlers = status.runtime_handlers.into_iter();
        Features {
            handlers: handlers.map(|one| (one.name, one.features.unwrap_or_default())).collect(),
            supplemental_groups_policy: status
                .features
                .is_some_and(|features| features.supplemental_groups_policy),
        }
    }

    pub fn node_handlers(&self) -> Vec<NodeRuntimeHandler> {
        let handlers = self.handlers.iter().map(|(name, features)| NodeRuntimeHandler {
            name: Some(name.clone()),
            features: Some(NodeRuntimeHandlerFeatures {
                recursive_read_only_mounts: Some(features.recursive_read_only_mounts),
                user_namespaces: Some(features.user_namespaces),
            }),
        });
        handlers.collect()
    }

    pub fn node_features(&self) -> NodeFeatures {
        NodeFeatures { supplemental_groups_policy: Some(self.supplemental_groups_policy) }
    }

    /// Whether a handler supports recursive read-only mounts.
    pub fn recursive_read_only(&self, handler: &str) -> bool {
        self.handlers.get(handler).is_some_and(|features| features.recursive_read_only_mounts)
    }

    /// Checks that a handler supports user namespaces. The error is that of Kubernetes.
    pub fn check_user_namespaces(&self, handler: &str) -> Result<(), String> {
        if self.handlers.get(handler).is_some_and(|features| features.user_namespaces) {
            return Ok(());
        }
        let whose = if handler.is_empty() {
            "runtime".to_owned()
        } else {
            format!("RuntimeClass handler {handler:?}")
        };
        let problem =
            format!("can't set `spec.hostUsers: false`, {whose} does not support user namespaces");
        if self.handlers.is_empty() || self.handlers.contains_key(handler) {
            return Err(problem);
        }
        Err(format!("{problem}: the handler {handler:?} is not known"))
    }
}

/// Whether this machine enforces AppArmor profiles: the kernel supports it, and the parser that
/// loads profiles is installed. containerd checks the same.
pub fn apparmor_is_enabled() -> bool {
    let kernel = fs::read_to_string("/sys/module/apparmor/parameters/enabled");
    kernel.is_ok_and(|text| text.starts_with('Y')) && Path::new("/sbin/apparmor_parser").exists()
}

pub fn selinux_is_enabled() -> bool {
    Path::new("/sys/fs/selinux/enforce").exists()
}

impl Runtime {
    pub async fn features(&self) -> Result<Features, Error> {
        self.status(cri::StatusRequest::default()).await.map(Features::from_status)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn features(handlers: &[(&str, bool)]) -> Features {
        let handler = |(name, user_namespaces): &(&str, bool)| cri::RuntimeHandler {
            name: (*name).to_owned(),
            features: Some(cri::RuntimeHandlerFeatures {
                user_namespaces: *user_namespaces,
                ..Default::default()
            }),
        };
        Features::from_status(cri::StatusResponse {
            runtime_handlers: handlers.iter().map(handler).collect(),
            ..cri::StatusResponse::default()
        })
    }

    #[test]
    fn user_namespace_support_depends_on_handler() {
        let refused = "can't set `spec.hostUsers: false`, ";
        let old = features(&[]);
        let new = features(&[("", true), ("runc", true), ("kata", false)]);
        for (features, handler, expected) in [
            (&old, "", Some("runtime does not support user namespaces")),
            (&old, "runc", Some("RuntimeClass handler \"runc\" does not support user namespaces")),
            (&new, "", None),
            (&new, "runc", None),
            (&new, "kata", Some("RuntimeClass handler \"kata\" does not support user namespaces")),
            (
                &new,
                "runsc",
                Some(
                    "RuntimeClass handler \"runsc\" does not support user namespaces: the handler \"runsc\" is not known",
                ),
            ),
        ] {
            let problem = features.check_user_namespaces(handler).err();
            assert_eq!(problem, expected.map(|end| format!("{refused}{end}")), "{handler:?}");
        }
    }
}
