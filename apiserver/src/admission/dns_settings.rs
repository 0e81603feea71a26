//! Refuses a ConfigMap `kube-dns` that the nodes would ignore.

use std::collections::BTreeMap;

use kontiki_api::{
    Status,
    field::{Error, Path},
};
use kontiki_dns_settings::{KEYS, NAME, NAMESPACE, Settings};

use super::{Attributes, Operation, Plugin};
use crate::cluster_reader::ClusterReader;

pub(super) struct DnsSettings;

impl Plugin for DnsSettings {
    async fn validate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        let writes = |operation| attributes.is(operation, "", "configmaps");
        let writes_settings = attributes.name == NAME
            && attributes.namespace == NAMESPACE
            && (writes(Operation::Create) || writes(Operation::Update));
        // Another DNS server has its own rules for this ConfigMap.
        if !writes_settings || !cluster.options.has_dns {
            return Ok(());
        }
        let new = &attributes.object["data"];
        if attributes.old.is_some_and(|old| old["data"] == *new) {
            return Ok(());
        }
        let entries = new.as_object().into_iter().flatten();
        let data: BTreeMap<String, String> = entries
            .filter_map(|(key, text)| Some((key.as_str().to_owned(), text.as_str()?.to_owned())))
            .collect();
        if let Some(key) = data.keys().find(|key| !KEYS.contains(&key.as_str())) {
            let known = KEYS.join(", ");
            attributes
                .writer
                .annotations
                .warn(format!("the cluster's DNS ignores {key:?}; it reads {known}"));
        }
        let Err(error) = Settings::parse(&data) else { return Ok(()) };
        let field = Path::new("data").key(error.key);
        let error = Error::invalid_whole(&field, error.problem.to_string());
        Err(Status::invalid("", "ConfigMap", NAME, &error.into()))
    }
}
