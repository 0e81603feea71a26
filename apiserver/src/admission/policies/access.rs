//! The authorizer of expressions, and what they see of a request.

use kontiki_access::authz::Attributes;
use kontiki_api::user::{SERVICE_ACCOUNT_PREFIX, UserInfo};
use kontiki_cel::{AccessRequest, Authorizer, Decision, Target};

use crate::cluster_reader::ClusterReader;

/// Authorizes for the user of a request.
pub(super) struct Access<'a> {
    pub(super) cluster: ClusterReader<'a>,
    pub(super) user: &'a UserInfo,
}

impl Authorizer for Access<'_> {
    fn check(&self, request: &AccessRequest) -> Decision {
        let account = request.service_account.as_ref().map(|(namespace, name)| UserInfo {
            name: format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}"),
            groups: vec![
                "system:serviceaccounts".to_owned(),
                format!("system:serviceaccounts:{namespace}"),
            ],
            ..UserInfo::default()
        });
        let mut attributes = Attributes {
            user: account.as_ref().unwrap_or(self.user),
            verb: &request.verb,
            is_resource: false,
            namespace: "",
            group: "",
            resource: "",
            subresource: "",
            name: "",
            label_selector: "",
            field_selector: "",
            path: "",
        };
        match &request.target {
            Target::Path(path) => attributes.path = path,
            Target::Resource(resource) => {
                attributes.is_resource = true;
                attributes.namespace = &resource.namespace;
                attributes.group = &resource.group;
                attributes.resource = &resource.resource;
                attributes.subresource = &resource.subresource;
                attributes.name = &resource.name;
            }
        }
        let allowed = self.cluster.allows(&attributes);
        let reason = if allowed {
            self.cluster.authorizer.load().reason(&attributes)
        } else {
            String::new()
        };
        Decision { allowed, reason, error: None }
    }
}
