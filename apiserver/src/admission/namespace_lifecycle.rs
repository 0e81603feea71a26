//! Refuses new objects in namespaces that do not exist or are being deleted, and the deletion of
//! system namespaces.

use kontiki_api::{Status, meta, status::Cause};
use memchr::memmem;

use super::{Attributes, Operation, Plugin};
use crate::cluster_reader::ClusterReader;

/// Namespaces that cannot be deleted.
const IMMORTAL: [&str; 3] = ["default", "kube-public", "kube-system"];

pub(super) struct NamespaceLifecycle;

impl Plugin for NamespaceLifecycle {
    async fn mutate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &mut Attributes<'_>,
    ) -> Result<(), Status> {
        if attributes.operation != Operation::Create || attributes.namespace.is_empty() {
            return Ok(());
        }
        let namespace = attributes.namespace;
        let found = cluster.get_latest("", "namespaces", "", namespace).await?;
        let Some(found) = found else {
            return Err(Status::not_found("", "namespaces", namespace));
        };
        // Every create needs this, so avoid parsing the namespace.
        let json = found.json();
        let mentioned = |mark: &[u8]| memmem::find(&json, mark).is_some();
        if !mentioned(b"\"deletionTimestamp\"") && !mentioned(b"\"Terminating\"") {
            return Ok(());
        }
        let object = found.value();
        if !meta::is_deleting(&object) && object["status"]["phase"] != "Terminating" {
            return Ok(());
        }
        let mut status = attributes.forbidden(&format!(
            "unable to create new content in namespace {namespace} because it is being terminated"
        ));
        let cause = Cause {
            reason: "NamespaceTerminating".to_owned(),
            message: format!("namespace {namespace} is being terminated"),
            field: "metadata.namespace".to_owned(),
        };
        status.details.get_or_insert_default().causes.push(cause);
        Err(status)
    }

    async fn validate(
        &self,
        _: ClusterReader<'_>,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        if attributes.is(Operation::Delete, "", "namespaces") && IMMORTAL.contains(&attributes.name)
        {
            return Err(attributes.forbidden("this namespace may not be deleted"));
        }
        Ok(())
    }
}
