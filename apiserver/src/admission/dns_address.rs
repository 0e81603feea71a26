//! Keeps the address of the cluster's DNS from those who may create no Services in `kube-system`.
//!
//! Nothing reserves that address, and a Service that has it can get the queries of all pods.

use std::net::IpAddr;

use kontiki_access::authz;
use kontiki_api::{
    Status,
    dns_service::{self, NAMESPACE},
};
use kontiki_json::Value;

use super::{Attributes, Operation, Plugin};
use crate::cluster_reader::ClusterReader;

const SERVICES: &str = "services";

pub(super) struct DnsAddress;

impl Plugin for DnsAddress {
    async fn validate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        let writes = |operation| attributes.is(operation, "", SERVICES);
        if !(writes(Operation::Create) || writes(Operation::Update)) {
            return Ok(());
        }
        warn_about_idle_change(attributes);
        let is_new = |address: &&IpAddr| {
            has_address(attributes.object, **address)
                && !attributes.old.is_some_and(|old| has_address(old, **address))
        };
        let Some(address) = cluster.options.dns_addresses.iter().find(is_new) else {
            return Ok(());
        };
        let question = authz::Attributes {
            user: &attributes.writer.user,
            verb: "create",
            is_resource: true,
            namespace: NAMESPACE,
            group: "",
            version: "v1",
            resource: SERVICES,
            subresource: "",
            name: "",
            label_selector: "",
            field_selector: "",
            path: "",
        };
        if attributes.namespace == NAMESPACE || cluster.allows(&question).await {
            return Ok(());
        }
        Err(attributes.forbidden(&format!(
            "{address} is the address of the cluster's DNS, and needs the right to create \
             Services in {NAMESPACE}; choose another address"
        )))
    }
}

/// A manifest without a selector does not take the built-in Service over.
fn warn_about_idle_change(attributes: &Attributes<'_>) {
    let spec = &attributes.object["spec"];
    if dns_service::is_built_in_value(attributes.object)
        && spec["selector"].is_null()
        && attributes.old.is_some_and(|old| old["spec"] != *spec)
    {
        let text = "the built-in DNS goes on answering; to replace it, give this Service a selector, \
                    or create one with another name at its address";
        attributes.writer.annotations.warn(text.to_owned());
    }
}

fn has_address(service: &Value, address: IpAddr) -> bool {
    let lists = ["clusterIPs", "externalIPs"].map(|field| service["spec"][field].as_array());
    let mut listed = lists.into_iter().flatten().flatten();
    listed.any(|text| text.as_str().and_then(|text| text.parse().ok()) == Some(address))
}
