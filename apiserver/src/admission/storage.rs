//! Defaults and restrictions for volumes and claims.

use kontiki_api::{Status, default_class::STORAGE_MARKS, meta, quantity::Quantity};
use kontiki_json::{Value, json};

use super::{Attributes, Operation, Plugin, newest_default};
use crate::cluster_reader::ClusterReader;

const GROUP: &str = "storage.k8s.io";
const CLAIMS: &str = "persistentvolumeclaims";

/// The class of claims that name none.
pub(crate) fn default_class(cluster: ClusterReader<'_>) -> Option<String> {
    newest_default(cluster, GROUP, "storageclasses", &STORAGE_MARKS)
}

/// Sets the default StorageClass of claims.
pub(super) struct DefaultStorageClass;

impl Plugin for DefaultStorageClass {
    async fn mutate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &mut Attributes<'_>,
    ) -> Result<(), Status> {
        const CLASS: &str = "volume.beta.kubernetes.io/storage-class";
        if !attributes.is(Operation::Create, "", CLAIMS)
            || attributes.object["spec"]["storageClassName"].is_string()
            || meta::annotation(attributes.object, CLASS).is_some()
        {
            return Ok(());
        }
        if let Some(class) = default_class(cluster)
            && let Some(spec) = attributes.object["spec"].as_object_mut()
        {
            spec.insert("storageClassName", class.into());
        }
        Ok(())
    }
}

/// Claims, volumes and volume attributes stay as long as they are used.
pub(super) struct StorageObjectInUseProtection;

impl Plugin for StorageObjectInUseProtection {
    async fn mutate(
        &self,
        _: ClusterReader<'_>,
        attributes: &mut Attributes<'_>,
    ) -> Result<(), Status> {
        let row = &attributes.resource.row;
        let finalizer = match (row.group.as_ref(), row.resource.as_ref()) {
            ("", CLAIMS) => "kubernetes.io/pvc-protection",
            ("", "persistentvolumes") => "kubernetes.io/pv-protection",
            (GROUP, "volumeattributesclasses") => "kubernetes.io/vac-protection",
            _ => return Ok(()),
        };
        let creates =
            attributes.operation == Operation::Create && attributes.subresource.is_empty();
        if !creates || meta::finalizers(attributes.object).contains(&finalizer) {
            return Ok(());
        }
        let all =
            meta::metadata_mut(attributes.object).entry("finalizers").or_insert_with(|| json!([]));
        if let Some(all) = all.as_array_mut() {
            all.push(finalizer.into());
        }
        Ok(())
    }
}

/// Claims can be resized only if they are bound and their class allows it.
pub(super) struct PersistentVolumeClaimResize;

impl Plugin for PersistentVolumeClaimResize {
    async fn validate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        let Some(old) = attributes.old.filter(|_| attributes.is(Operation::Update, "", CLAIMS))
        else {
            return Ok(());
        };
        if size(attributes.object) <= size(old) {
            return Ok(());
        }
        if old["status"]["phase"] != "Bound" {
            return Err(attributes.forbidden("Only bound persistent volume claims can be expanded"));
        }
        let class = attributes.object["spec"]["storageClassName"].as_str().unwrap_or_default();
        let class = cluster.caches.get_if_served(GROUP, "storageclasses", "", class);
        if class.is_some_and(|class| class.value()["allowVolumeExpansion"] == true) {
            return Ok(());
        }
        Err(attributes.forbidden(
            "only dynamically provisioned pvc can be resized and the storageclass that provisions \
             the pvc must support resize",
        ))
    }
}

fn size(claim: &Value) -> Quantity {
    let size = claim["spec"]["resources"]["requests"]["storage"].as_str();
    size.and_then(|size| Quantity::parse(size).ok()).unwrap_or_default()
}
