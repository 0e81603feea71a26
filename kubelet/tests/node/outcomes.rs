//! Pods that run one command, and what becomes of them.

use std::{os::unix::fs::PermissionsExt, path::Path};

use kontiki_json::Value;

use crate::{
    harness::{TestNode, phase, pod},
    settings::{delete_all, messages},
};

pub(crate) fn path(name: &str) -> String {
    format!("/api/v1/namespaces/default/pods/{name}")
}

/// Replaces an executable file, as a package manager does.
pub(crate) fn install_script(path: &Path, script: &str) {
    let next = path.with_extension("next");
    std::fs::write(&next, format!("#!/bin/sh\n{script}\n")).unwrap();
    std::fs::set_permissions(&next, PermissionsExt::from_mode(0o755)).unwrap();
    std::fs::rename(next, path).unwrap();
}

impl TestNode {
    /// Runs a pod, and expects a text in its log.
    pub(crate) async fn prints(&self, name: &str, spec: Value, expected: &str) -> Value {
        pod(self, "default", name, spec);
        let ended = self.ended(name).await;
        let log = self.logs(&format!("default/{name}/c")).await;
        assert!(log.contains(expected), "{name}: {log}\n{}", messages(self, name));
        ended
    }

    /// Expects that a pod does not start, with a text in an event.
    pub(crate) async fn refuses(&self, name: &str, spec: Value, expected: &str) {
        let path = pod(self, "default", name, spec);
        self.event(name, expected).await;
        assert!(!messages(self, name).contains("Container started"), "{name} has run");
        self.api.delete_gracefully(&path, 0);
        self.api.wait("the pod to be gone", |api| api.get(&path).is_none().then_some(())).await;
    }

    pub(crate) async fn event(&self, name: &str, expected: &str) {
        self.api.wait(expected, |_| messages(self, name).contains(expected).then_some(())).await;
    }

    pub(crate) async fn ended(&self, name: &str) -> Value {
        let has_ended = |pod: &Value| matches!(phase(pod), "Succeeded" | "Failed");
        self.api.wait(name, |api| api.get(&path(name)).filter(has_ended)).await
    }

    /// Deletes all pods, and expects that nothing of them is left.
    pub(crate) async fn delete_pods(&self) {
        let pods = self.api.list("pods");
        let names = pods.iter().map(|pod| pod["metadata"]["name"].as_str().unwrap());
        delete_all(self, &names.map(path).collect::<Vec<_>>()).await;
    }
}
