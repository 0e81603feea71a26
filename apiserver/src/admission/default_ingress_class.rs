//! An Ingress that names no class gets the default one.

use kontiki_api::{Status, default_class::INGRESS_MARK, meta};

use super::{Attributes, Operation, Plugin, newest_default};
use crate::cluster_reader::ClusterReader;

const GROUP: &str = "networking.k8s.io";

pub(super) struct DefaultIngressClass;

impl Plugin for DefaultIngressClass {
    async fn mutate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &mut Attributes<'_>,
    ) -> Result<(), Status> {
        if !attributes.is(Operation::Create, GROUP, "ingresses")
            || attributes.object["spec"]["ingressClassName"].is_string()
            || meta::annotation(attributes.object, "kubernetes.io/ingress.class").is_some()
        {
            return Ok(());
        }
        if let Some(class) = newest_default(cluster, GROUP, "ingressclasses", &[INGRESS_MARK])
            && let Some(spec) = attributes.object["spec"].as_object_mut()
        {
            spec.insert("ingressClassName".to_owned(), class.into());
        }
        Ok(())
    }
}
