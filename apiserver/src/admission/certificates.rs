//! Restrictions on CertificateSigningRequests.

use kontiki_access::{authn::bootstrap_token::SERVER_GROUP, authz};
use kontiki_api::{
    Status,
    user::{MASTERS, NODE_PREFIX},
};
use kontiki_base::tls::subject::Subject;

use super::{Attributes, Operation, Plugin};
use crate::cluster_reader::ClusterReader;

const GROUP: &str = "certificates.k8s.io";
const REQUESTS: &str = "certificatesigningrequests";

fn is_request(attributes: &Attributes<'_>, operation: Operation, subresource: &str) -> bool {
    attributes.operation == operation
        && attributes.subresource == subresource
        && attributes.resource.row.group == GROUP
        && attributes.resource.row.resource == REQUESTS
}

/// Whether the user has a permission for a signer, or for all signers of its domain.
async fn is_allowed(
    cluster: ClusterReader<'_>,
    attributes: &Attributes<'_>,
    verb: &str,
    signer: &str,
) -> bool {
    let question = |name| authz::Attributes {
        user: &attributes.writer.user,
        verb,
        is_resource: true,
        namespace: "",
        group: GROUP,
        version: "*",
        resource: "signers",
        subresource: "",
        name,
        label_selector: "",
        field_selector: "",
        path: "",
    };
    let domain = format!("{}/*", signer.split('/').next().unwrap_or_default());
    cluster.allows(&question(signer)).await || cluster.allows(&question(&domain)).await
}

async fn check_signer(
    cluster: ClusterReader<'_>,
    attributes: &Attributes<'_>,
    verb: &str,
) -> Result<(), Status> {
    let source = attributes.old.unwrap_or(attributes.object);
    let signer = source["spec"]["signerName"].as_str().unwrap_or_default();
    if is_allowed(cluster, attributes, verb, signer).await {
        return Ok(());
    }
    let why = format!("user not permitted to {verb} requests with signerName {signer:?}");
    Err(attributes.forbidden(&why))
}

/// Approving and denying needs the permission `approve` for the signer.
pub(super) struct CertificateApproval;

impl Plugin for CertificateApproval {
    async fn validate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        if is_request(attributes, Operation::Update, "approval") {
            check_signer(cluster, attributes, "approve").await?;
        }
        Ok(())
    }
}

/// Issuing a certificate needs the permission `sign` for the signer.
pub(super) struct CertificateSigning;

impl Plugin for CertificateSigning {
    async fn validate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        if !is_request(attributes, Operation::Update, "status") {
            return Ok(());
        }
        let (new, old) = (&attributes.object["status"], attributes.old.map(|old| &old["status"]));
        let unchanged = |field: &str| old.is_some_and(|old| old.get(field) == new.get(field));
        if unchanged("certificate") && unchanged("conditions") {
            return Ok(());
        }
        check_signer(cluster, attributes, "sign").await
    }
}

/// Rejects requests for client certificates in the group `system:masters` or in the group of server
/// join tokens. Servers of earlier releases give the cluster's private keys to members of that
/// second group.
pub(super) struct CertificateSubjectRestriction;

impl Plugin for CertificateSubjectRestriction {
    async fn validate(
        &self,
        _: ClusterReader<'_>,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        const SIGNER: &str = "kubernetes.io/kube-apiserver-client";
        let spec = &attributes.object["spec"];
        if !is_request(attributes, Operation::Create, "") || spec["signerName"] != SIGNER {
            return Ok(());
        }
        let request = spec["request"].as_str().unwrap_or_default();
        let subject = subject(request).map_err(|why| attributes.forbidden(&why))?;
        let is_refused = |group: &&String| [MASTERS, SERVER_GROUP].contains(&group.as_str());
        if let Some(group) = subject.organizations.iter().find(is_refused) {
            let why = format!("use of {SIGNER} signer with {group} group is not allowed");
            return Err(attributes.forbidden(&why));
        }
        Ok(())
    }
}

/// Checks that a node requests kubelet certificates only in its own name.
pub(super) fn check_node_request(attributes: &Attributes<'_>, node: &str) -> Result<(), Status> {
    const SIGNERS: [&str; 2] =
        ["kubernetes.io/kubelet-serving", "kubernetes.io/kube-apiserver-client-kubelet"];
    let spec = &attributes.object["spec"];
    let signer = spec["signerName"].as_str().unwrap_or_default();
    if !is_request(attributes, Operation::Create, "") || !SIGNERS.contains(&signer) {
        return Ok(());
    }
    let request = spec["request"].as_str().unwrap_or_default();
    let subject = subject(request).map_err(|why| attributes.forbidden(&why))?;
    let own = format!("{NODE_PREFIX}{node}");
    if subject.common_names == [own.as_str()] {
        return Ok(());
    }
    Err(attributes.forbidden(&format!("can only create a node CSR with CN={own}")))
}

/// Returns the subject of a CSR, given as base64-encoded PEM.
fn subject(request: &str) -> Result<Subject, String> {
    use base64::Engine as _;
    use x509_parser::prelude::FromDer as _;

    let failed = |what: &dyn std::fmt::Display| format!("failed to parse CSR: {what}");
    let pem = base64::engine::general_purpose::STANDARD
        .decode(request)
        .map_err(|error| failed(&error))?;
    let (_, pem) = x509_parser::pem::parse_x509_pem(&pem).map_err(|error| failed(&error))?;
    let (_, request) =
        x509_parser::certification_request::X509CertificationRequest::from_der(&pem.contents)
            .map_err(|error| failed(&error))?;
    let subject = Subject::from_name(&request.certification_request_info.subject);
    subject.ok_or_else(|| failed(&"a name in the subject is not a valid string"))
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;

    use super::*;

    #[test]
    fn organizations_are_parsed_from_csr() {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::OrganizationName, "system:masters");
        let key = kontiki_base::pki::generate_key().unwrap();
        let pem = params.serialize_request(&key).unwrap().pem().unwrap();
        let request = base64::engine::general_purpose::STANDARD.encode(pem);
        assert_eq!(subject(&request).unwrap().organizations, ["system:masters"]);
        assert!(subject("AAAA").is_err());
    }
}
