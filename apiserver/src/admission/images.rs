//! Optional plugins for the images of pods.

use std::collections::BTreeSet;

use kontiki_api::{
    Status,
    field::{Error, Path},
    names,
};
use kontiki_json::Value;

use super::{Attributes, Plugin};
use crate::cluster_reader::ClusterReader;

const CONTAINERS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];
const FAILED_OPEN: &str = "imagepolicywebhook.image-policy.k8s.io/failed-open";

/// Sets `imagePullPolicy: Always`, so that private images need their credentials on every start.
pub(super) struct AlwaysPullImages;

impl Plugin for AlwaysPullImages {
    async fn mutate(
        &self,
        _: ClusterReader<'_>,
        attributes: &mut Attributes<'_>,
    ) -> Result<(), Status> {
        if !has_new_image(attributes) {
            return Ok(());
        }
        for list in CONTAINERS.into_iter().chain(["volumes"]) {
            let items = attributes.object["spec"].get_mut(list).and_then(Value::as_array_mut);
            for item in items.into_iter().flatten() {
                if list != "volumes" {
                    item["imagePullPolicy"] = "Always".into();
                } else if let Some(image) = item.get_mut("image") {
                    image["pullPolicy"] = "Always".into();
                }
            }
        }
        Ok(())
    }

    /// Checks the pull policy again, because a webhook may have changed it.
    async fn validate(
        &self,
        _: ClusterReader<'_>,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        if !has_new_image(attributes) {
            return Ok(());
        }
        for list in CONTAINERS.into_iter().chain(["volumes"]) {
            let items = attributes.object["spec"][list].as_array();
            for (index, item) in items.into_iter().flatten().enumerate() {
                let (field, policy) = match list {
                    "volumes" => ("image.pullPolicy", &item["image"]["pullPolicy"]),
                    _ => ("imagePullPolicy", &item["imagePullPolicy"]),
                };
                if let Some(policy) = policy.as_str().filter(|policy| *policy != "Always") {
                    let path = Path::new("spec").child(list).index(index).child(field);
                    let error = Error::not_supported(&path, policy, &["Always"]);
                    return Err(attributes.forbidden(&error.to_string()));
                }
            }
        }
        Ok(())
    }
}

/// Returns whether the write creates a pod or gives it a new container image. Other updates must be
/// left alone, because the pull policy is immutable and the pod may predate the plugin.
fn has_new_image(attributes: &Attributes<'_>) -> bool {
    fn images(pod: &Value) -> BTreeSet<&str> {
        let containers = CONTAINERS.iter().filter_map(|list| pod["spec"][*list].as_array());
        containers.flatten().filter_map(|container| container["image"].as_str()).collect()
    }
    attributes.writes_core("pods", "")
        && attributes.old.is_none_or(|old| !images(attributes.object).is_subset(&images(old)))
}

/// Rejects pods whose images the image policy webhook denies.
pub(super) struct ImagePolicyWebhook;

impl Plugin for ImagePolicyWebhook {
    async fn validate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        let Some(policy) = &cluster.options.admission.image_policy else { return Ok(()) };
        let lists: &[&str] = if attributes.writes_core("pods", "") {
            &["containers", "initContainers"]
        } else if attributes.writes_core("pods", "ephemeralcontainers") {
            &["ephemeralContainers"]
        } else {
            return Ok(());
        };
        let audit = &attributes.writer.annotations;
        let _excluded = crate::metrics::sli::excluded();
        attributes.writer.seat.leave_backlog();
        let verdict = match policy.review(attributes.object, lists).await {
            Ok(verdict) => verdict,
            Err(_) if policy.default_allow => {
                audit.annotate(FAILED_OPEN, "true");
                return Ok(());
            }
            Err(error) => return Err(attributes.forbidden(&format!("image policy: {error}"))),
        };
        for (key, value) in verdict.audit_annotations() {
            let key = format!("imagepolicywebhook.image-policy.k8s.io/{key}");
            if names::qualified_name(&key).is_empty() {
                audit.annotate(key, value);
            }
        }
        verdict.refusal().map_or(Ok(()), |why| Err(attributes.forbidden(&why)))
    }
}
