//! Servers of an older release would change custom resources that a webhook converts as if all
//! versions had the same fields. So definitions get one only when all servers know them.

use kontiki_api::{Status, cluster_version::Feature};

use super::{Attributes, Operation, Plugin};
use crate::cluster_reader::ClusterReader;

pub(super) struct ConversionGate;

impl Plugin for ConversionGate {
    async fn validate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        let row = &attributes.resource.row;
        let is_definition =
            row.group == "apiextensions.k8s.io" && row.resource == "customresourcedefinitions";
        if !is_definition
            || attributes.operation == Operation::Delete
            || attributes.object["spec"]["conversion"]["strategy"] != "Webhook"
        {
            return Ok(());
        }
        cluster
            .storage
            .require(Feature::ConversionWebhooks, "conversion webhooks can be used")
            .await
    }
}
