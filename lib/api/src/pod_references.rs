//! Which objects of its own namespace a pod refers to.
//!
//! The kubelet fetches them and the node authorizer lets the pod's node read them, so both ask
//! here: a reference that only one of them knew would be refused with 403 or read for nothing. The
//! rules are those of `VisitPodSecretNames`, `VisitPodConfigmapNames` and the node authorizer's
//! graph. References of references (pod to claim to volume to Secret) are not followed.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{
    Container, EnvFromSource, EnvVar, LocalObjectReference, Pod, PodResourceClaim, Volume,
};

use crate::Object;

/// Names of the objects that a pod, or a part of it, refers to. Empty names are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodReferences {
    pub config_maps: BTreeSet<String>,
    /// PersistentVolumeClaims, those that are made for ephemeral volumes included.
    pub persistent_volume_claims: BTreeSet<String>,
    /// ResourceClaims, as far as they exist.
    pub resource_claims: BTreeSet<String>,
    pub secrets: BTreeSet<String>,
    pub service_accounts: BTreeSet<String>,
}

impl PodReferences {
    /// Everything that a pod refers to.
    pub fn for_pod(pod: &Pod) -> PodReferences {
        let mut references = PodReferences::for_volumes(pod);
        references.extend(PodReferences::for_containers(pod));
        let Some(spec) = &pod.spec else { return references };
        insert_secrets(&mut references.secrets, spec.image_pull_secrets.iter().flatten());
        insert(&mut references.service_accounts, spec.service_account_name.as_deref());
        let claims = spec.resource_claims.iter().flatten();
        for claim in claims {
            insert(&mut references.resource_claims, resource_claim_name(pod, claim));
        }
        let extended = pod.status.as_ref().and_then(|s| s.extended_resource_claim_status.as_ref());
        let extended = extended.map(|status| status.resource_claim_name.as_str());
        insert(&mut references.resource_claims, extended);
        references
    }

    /// What a pod's volumes refer to.
    pub fn for_volumes(pod: &Pod) -> PodReferences {
        let mut references = PodReferences::default();
        for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
            references.add_volume(pod.name(), volume);
        }
        references
    }

    /// What the environments of all of a pod's containers refer to: init and ephemeral ones
    /// included.
    pub fn for_containers(pod: &Pod) -> PodReferences {
        let mut references = PodReferences::default();
        let Some(spec) = &pod.spec else { return references };
        for container in spec.init_containers.iter().flatten().chain(&spec.containers) {
            references.extend(PodReferences::for_container(container));
        }
        for container in spec.ephemeral_containers.iter().flatten() {
            references.add_environment(container.env.as_deref(), container.env_from.as_deref());
        }
        references
    }

    /// What a container's environment refers to.
    pub fn for_container(container: &Container) -> PodReferences {
        let mut references = PodReferences::default();
        references.add_environment(container.env.as_deref(), container.env_from.as_deref());
        references
    }

    /// Adds those of another part.
    pub fn extend(&mut self, other: PodReferences) {
        self.config_maps.extend(other.config_maps);
        self.persistent_volume_claims.extend(other.persistent_volume_claims);
        self.resource_claims.extend(other.resource_claims);
        self.secrets.extend(other.secrets);
        self.service_accounts.extend(other.service_accounts);
    }

    fn add_environment(&mut self, env: Option<&[EnvVar]>, env_from: Option<&[EnvFromSource]>) {
        for source in env_from.unwrap_or_default() {
            let config_map = source.config_map_ref.as_ref();
            insert(&mut self.config_maps, config_map.map(|reference| reference.name.as_str()));
            let secret = source.secret_ref.as_ref();
            insert(&mut self.secrets, secret.map(|reference| reference.name.as_str()));
        }
        for source in env.unwrap_or_default().iter().filter_map(|env| env.value_from.as_ref()) {
            let config_map = source.config_map_key_ref.as_ref();
            insert(&mut self.config_maps, config_map.map(|reference| reference.name.as_str()));
            let secret = source.secret_key_ref.as_ref();
            insert(&mut self.secrets, secret.map(|reference| reference.name.as_str()));
        }
    }

    fn add_volume(&mut self, pod_name: &str, volume: &Volume) {
        let config_map = volume.config_map.as_ref().map(|source| source.name.as_str());
        insert(&mut self.config_maps, config_map);
        for source in volume.projected.iter().flat_map(|source| source.sources.iter().flatten()) {
            let config_map = source.config_map.as_ref().map(|source| source.name.as_str());
            insert(&mut self.config_maps, config_map);
            insert(&mut self.secrets, source.secret.as_ref().map(|source| source.name.as_str()));
        }
        let secret = volume.secret.as_ref().and_then(|source| source.secret_name.as_deref());
        insert(&mut self.secrets, secret);
        let azure_file = volume.azure_file.as_ref().map(|source| source.secret_name.as_str());
        insert(&mut self.secrets, azure_file);
        insert_secrets(&mut self.secrets, driver_secret(volume));
        let claim = volume.persistent_volume_claim.as_ref();
        insert(&mut self.persistent_volume_claims, claim.map(|source| source.claim_name.as_str()));
        if volume.ephemeral.is_some() {
            self.persistent_volume_claims.insert(format!("{pod_name}-{}", volume.name));
        }
    }
}

/// The Secret with which a volume's driver logs in to its storage.
fn driver_secret(volume: &Volume) -> Option<&LocalObjectReference> {
    let Volume { cephfs, cinder, csi, flex_volume, iscsi, rbd, scale_io, storageos, .. } = volume;
    None.or(cephfs.as_ref().and_then(|source| source.secret_ref.as_ref()))
        .or(cinder.as_ref().and_then(|source| source.secret_ref.as_ref()))
        .or(csi.as_ref().and_then(|source| source.node_publish_secret_ref.as_ref()))
        .or(flex_volume.as_ref().and_then(|source| source.secret_ref.as_ref()))
        .or(iscsi.as_ref().and_then(|source| source.secret_ref.as_ref()))
        .or(rbd.as_ref().and_then(|source| source.secret_ref.as_ref()))
        .or(scale_io.as_ref().map(|source| &source.secret_ref))
        .or(storageos.as_ref().and_then(|source| source.secret_ref.as_ref()))
}

/// The name of a pod's ResourceClaim. One that is made from a template has a generated name, which
/// is in the pod's status once it exists.
fn resource_claim_name<'a>(pod: &'a Pod, claim: &'a PodResourceClaim) -> Option<&'a str> {
    if claim.resource_claim_name.is_some() {
        return claim.resource_claim_name.as_deref();
    }
    claim.resource_claim_template_name.as_ref()?;
    let mut statuses = pod.status.as_ref()?.resource_claim_statuses.iter().flatten();
    statuses.find(|status| status.name == claim.name)?.resource_claim_name.as_deref()
}

fn insert(names: &mut BTreeSet<String>, name: Option<&str>) {
    names.extend(name.filter(|name| !name.is_empty()).map(str::to_owned));
}

fn insert_secrets<'a>(
    names: &mut BTreeSet<String>,
    references: impl IntoIterator<Item = &'a LocalObjectReference>,
) {
    for reference in references {
        insert(names, Some(&reference.name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kontiki_json::{Value, json};

    fn references(pod: Value) -> String {
        let references = PodReferences::for_pod(&Pod::from_value(pod).unwrap());
        let kinds = [
            ("configmap", references.config_maps),
            ("claim", references.persistent_volume_claims),
            ("resourceclaim", references.resource_claims),
            ("secret", references.secrets),
            ("account", references.service_accounts),
        ];
        let names = kinds
            .iter()
            .flat_map(|(kind, names)| names.iter().map(move |name| format!("{kind}/{name}")));
        names.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn every_volume_type_has_its_references() {
        let secret_ref = |extra: Value| {
            let mut source = extra;
            source["secretRef"] = json!({"name": "s"});
            source
        };
        let table = [
            ("awsElasticBlockStore", json!({"volumeID": "v"}), ""),
            ("azureDisk", json!({"diskName": "d", "diskURI": "u"}), ""),
            ("azureFile", json!({"secretName": "s", "shareName": "x"}), "secret/s"),
            ("cephfs", secret_ref(json!({"monitors": ["m"]})), "secret/s"),
            ("cinder", secret_ref(json!({"volumeID": "v"})), "secret/s"),
            ("configMap", json!({"name": "c"}), "configmap/c"),
            ("configMap", json!({"name": ""}), ""),
            ("csi", json!({"driver": "d", "nodePublishSecretRef": {"name": "s"}}), "secret/s"),
            ("downwardAPI", json!({"items": []}), ""),
            ("emptyDir", json!({}), ""),
            ("ephemeral", json!({"volumeClaimTemplate": {"spec": {}}}), "claim/web-0-v"),
            ("fc", json!({"lun": 1}), ""),
            ("flexVolume", secret_ref(json!({"driver": "d"})), "secret/s"),
            ("flocker", json!({"datasetName": "d"}), ""),
            ("gcePersistentDisk", json!({"pdName": "p"}), ""),
            ("gitRepo", json!({"repository": "r"}), ""),
            ("glusterfs", json!({"endpoints": "e", "path": "p"}), ""),
            ("hostPath", json!({"path": "/p"}), ""),
            ("image", json!({"reference": "i"}), ""),
            ("iscsi", secret_ref(json!({"iqn": "i", "lun": 1, "targetPortal": "t"})), "secret/s"),
            ("nfs", json!({"path": "p", "server": "s"}), ""),
            ("persistentVolumeClaim", json!({"claimName": "p"}), "claim/p"),
            ("photonPersistentDisk", json!({"pdID": "p"}), ""),
            ("portworxVolume", json!({"volumeID": "v"}), ""),
            (
                "projected",
                json!({"sources": [
                    {"clusterTrustBundle": {"name": "b", "path": "p"}},
                    {"configMap": {"name": "c"}},
                    {"downwardAPI": {"items": []}},
                    {"secret": {"name": "s"}},
                    {"serviceAccountToken": {"path": "token"}},
                ]}),
                "configmap/c secret/s",
            ),
            ("quobyte", json!({"registry": "r", "volume": "v"}), ""),
            ("rbd", secret_ref(json!({"image": "i", "monitors": ["m"]})), "secret/s"),
            ("scaleIO", secret_ref(json!({"gateway": "g", "system": "s"})), "secret/s"),
            ("secret", json!({"secretName": "s"}), "secret/s"),
            ("storageos", secret_ref(json!({"volumeName": "v"})), "secret/s"),
            ("vsphereVolume", json!({"volumePath": "p"}), ""),
        ];
        for (volume_type, source, expected) in table {
            let mut volume = json!({"name": "v"});
            volume[volume_type] = source;
            let pod = json!({
                "metadata": {"name": "web-0"},
                "spec": {"containers": [], "volumes": [volume]},
            });
            assert_eq!(references(pod), expected, "{volume_type}");
        }
    }

    #[test]
    fn every_kind_of_container_has_its_references() {
        for field in ["containers", "initContainers", "ephemeralContainers"] {
            let mut spec = json!({"containers": []});
            spec[field] = json!([{
                "name": "c",
                "env": [
                    {"name": "A", "value": "1"},
                    {"name": "B", "valueFrom": {"configMapKeyRef": {"name": "m1", "key": "k"}}},
                    {"name": "C", "valueFrom": {"secretKeyRef": {"name": "s1", "key": "k"}}},
                    {"name": "D", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
                ],
                "envFrom": [{"configMapRef": {"name": "m2"}}, {"secretRef": {"name": "s2"}}],
            }]);
            let expected = "configmap/m1 configmap/m2 secret/s1 secret/s2";
            assert_eq!(references(json!({"spec": spec})), expected, "{field}");
        }
    }

    #[test]
    fn pods_refer_to_pull_secrets_accounts_and_resource_claims() {
        let pod = json!({
            "spec": {
                "containers": [],
                "imagePullSecrets": [{"name": "pull"}, {"name": ""}],
                "serviceAccountName": "builder",
                "resourceClaims": [
                    {"name": "a", "resourceClaimName": "shared"},
                    {"name": "b", "resourceClaimTemplateName": "t"},
                    {"name": "c", "resourceClaimTemplateName": "t"},
                    {"name": "d", "resourceClaimTemplateName": "t"},
                ],
            },
            "status": {
                "resourceClaimStatuses": [
                    {"name": "b", "resourceClaimName": "web-b-x7k2p"}, {"name": "c"},
                ],
                "extendedResourceClaimStatus": {
                    "requestMappings": [], "resourceClaimName": "web-extended",
                },
            },
        });
        assert_eq!(
            references(pod),
            "resourceclaim/shared resourceclaim/web-b-x7k2p resourceclaim/web-extended secret/pull \
             account/builder"
        );
    }
}
