//! Kinds that are created to get an answer and are never stored: access and token reviews.

#[derive(Debug)]
pub struct Review {
    pub group: &'static str,
    pub version: &'static str,
    /// Plural resource name.
    pub resource: &'static str,
    pub kind: &'static str,
    /// Whether it is created in a namespace.
    pub namespaced: bool,
}

const AUTHENTICATION: &str = "authentication.k8s.io";
const AUTHORIZATION: &str = "authorization.k8s.io";

const fn review(
    group: &'static str,
    resource: &'static str,
    kind: &'static str,
    namespaced: bool,
) -> Review {
    Review { group, version: "v1", resource, kind, namespaced }
}

/// All review kinds, in alphabetical order by group.
pub static REVIEWS: &[Review] = &[
    review(AUTHENTICATION, "selfsubjectreviews", "SelfSubjectReview", false),
    review(AUTHENTICATION, "tokenreviews", "TokenReview", false),
    review(AUTHORIZATION, "localsubjectaccessreviews", "LocalSubjectAccessReview", true),
    review(AUTHORIZATION, "selfsubjectaccessreviews", "SelfSubjectAccessReview", false),
    review(AUTHORIZATION, "selfsubjectrulesreviews", "SelfSubjectRulesReview", false),
    review(AUTHORIZATION, "subjectaccessreviews", "SubjectAccessReview", false),
];

/// Finds the review kind of a resource.
pub fn find(group: &str, version: &str, resource: &str) -> Option<&'static Review> {
    REVIEWS.iter().find(|row| (row.group, row.version, row.resource) == (group, version, resource))
}
