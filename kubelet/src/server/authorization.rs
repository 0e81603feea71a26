//! Authorizes requests to the kubelet.
//!
//! Members of `system:masters`, such as the API server, may do everything. Other requests need a
//! SubjectAccessReview with the same attributes as in Kubernetes: the resource is `nodes/NODE`, the
//! subresource follows from the path, and the verb from the method. `nodes/proxy` allows all paths
//! but that of image archives.

use http::{Method, StatusCode};
use kontiki_base::tls::subject::Subject;
use kontiki_json::{Value, json};

use crate::node::context::Context;

const MASTERS: &str = "system:masters";
const AUTHENTICATED: &str = "system:authenticated";
const REVIEWS: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";

/// The authenticated user of a request.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Caller {
    name: String,
    uid: String,
    groups: Vec<String>,
    extra: Value,
}

impl Caller {
    /// Reads the result of a TokenReview; `None` if the token is not valid.
    pub(super) fn from_token_review(review: &Value) -> Option<Caller> {
        let (status, user) = (&review["status"], &review["status"]["user"]);
        let groups = user["groups"].as_array().into_iter().flatten();
        let caller = || Caller {
            name: user["username"].as_str().unwrap_or_default().to_owned(),
            uid: user["uid"].as_str().unwrap_or_default().to_owned(),
            groups: groups.filter_map(|group| group.as_str().map(str::to_owned)).collect(),
            extra: user["extra"].clone(),
        };
        (status["authenticated"] == true).then(caller)
    }

    /// Reads the subject of a verified certificate.
    pub(super) fn from_certificate(der: &[u8]) -> Option<Caller> {
        let subject = Subject::from_certificate(der)?;
        let name = subject.user_name()?.to_owned();
        Some(Caller { name, uid: String::new(), groups: subject.organizations, extra: Value::Null })
    }

    pub(super) fn is_superuser(&self) -> bool {
        self.groups.iter().any(|group| group == MASTERS)
    }
}

/// The verb of a request, and the subresources of which one must be allowed.
fn attributes(method: &Method, path: &str) -> (&'static str, Vec<&'static str>) {
    let verb = match *method {
        Method::POST => "create",
        Method::PUT => "update",
        Method::PATCH => "patch",
        Method::DELETE => "delete",
        _ => "get",
    };
    let first = path.trim_start_matches('/').split('/').next().unwrap_or_default();
    let subresources = match first {
        "metrics" => vec!["metrics"],
        "stats" => vec!["stats"],
        "logs" => vec!["log"],
        "configz" => vec!["configz", "proxy"],
        "healthz" => vec!["healthz", "proxy"],
        "pods" | "runningpods" => vec!["pods", "proxy"],
        _ => vec!["proxy"],
    };
    (verb, subresources)
}

fn subject_access_review(caller: &Caller, node: &str, verb: &str, subresource: &str) -> Value {
    let mut groups = caller.groups.clone();
    if !groups.iter().any(|group| group == AUTHENTICATED) {
        groups.push(AUTHENTICATED.to_owned());
    }
    let mut question = json!({
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SubjectAccessReview",
        "spec": {
            "user": caller.name,
            "groups": groups,
            "resourceAttributes": {
                "verb": verb, "version": "v1", "resource": "nodes", "subresource": subresource,
                "name": node,
            },
        },
    });
    if !caller.uid.is_empty() {
        question["spec"]["uid"] = caller.uid.as_str().into();
    }
    if !caller.extra.is_null() {
        question["spec"]["extra"] = caller.extra.clone();
    }
    question
}

/// Checks whether a caller may send a request. Returns the error response if not.
pub(super) async fn authorize(
    context: &Context,
    caller: Option<&Caller>,
    method: &Method,
    path: &str,
) -> Result<(), (StatusCode, String)> {
    let Some(caller) = caller else {
        return Err((StatusCode::UNAUTHORIZED, "Unauthorized".to_owned()));
    };
    if caller.is_superuser() {
        return Ok(());
    }
    let (verb, subresources) = attributes(method, path);
    for subresource in &subresources {
        let question = subject_access_review(caller, &context.options.node_name, verb, subresource);
        let body = Some(("application/json", question.to_string().into_bytes()));
        let answer = context.node.client.call(Method::POST, REVIEWS, body).await.map_err(|error| {
            let problem = format!(
                "Authorization error (user={}, verb={verb}, resource=nodes, subresource={subresource})",
                caller.name
            );
            tracing::warn!("cannot authorize {} to {verb} {path}: {error}", caller.name);
            (StatusCode::INTERNAL_SERVER_ERROR, problem)
        })?;
        let answer: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        if answer["status"]["allowed"] == true {
            return Ok(());
        }
    }
    let named = subresources.join(",");
    Err((
        StatusCode::FORBIDDEN,
        format!(
            "Forbidden (user={}, verb={verb}, resource=nodes, subresource(s)=[{named}])",
            caller.name
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_methods_become_attributes() {
        let check = |method: Method, path: &str, expected: &str| {
            let (verb, subresources) = attributes(&method, path);
            assert_eq!(format!("{verb} {}", subresources.join(",")), expected, "{path}");
        };
        check(Method::GET, "/pods", "get pods,proxy");
        check(Method::GET, "/healthz", "get healthz,proxy");
        check(Method::GET, "/configz", "get configz,proxy");
        check(Method::GET, "/metrics", "get metrics");
        check(Method::GET, "/stats/summary", "get stats");
        check(Method::GET, "/containerLogs/a/b/c", "get proxy");
        check(Method::POST, "/exec/a/b/c", "create proxy");
        check(Method::GET, "/exec/a/b/c", "get proxy");
        check(Method::DELETE, "/anything", "delete proxy");
    }

    #[test]
    fn token_review_contains_all_user_attributes() {
        let review = json!({"status": {"authenticated": true, "user": {
            "username": "system:serviceaccount:m:prometheus", "uid": "7",
            "groups": ["system:serviceaccounts", AUTHENTICATED], "extra": {"a": ["b"]},
        }}});
        let caller = Caller::from_token_review(&review).unwrap();
        assert!(!caller.is_superuser());
        let review = subject_access_review(&caller, "w1", "get", "metrics");
        assert_eq!(review["spec"]["user"], "system:serviceaccount:m:prometheus");
        assert_eq!(review["spec"]["groups"], json!(["system:serviceaccounts", AUTHENTICATED]));
        assert_eq!(
            (&review["spec"]["uid"], &review["spec"]["extra"]["a"][0]),
            (&json!("7"), &json!("b"))
        );
        assert_eq!(Caller::from_token_review(&json!({"status": {"user": {}, "error": "x"}})), None);
    }

    #[test]
    fn certificate_subject_is_the_caller() {
        use kontiki_base::{
            pki::{Authority, CertificateRequest},
            tls,
        };
        let authority = Authority::generate("test").unwrap();
        let caller = |name, group| {
            let identity = authority.issue(&CertificateRequest::client(name, group)).unwrap();
            let chain = tls::certificates(&identity.chain_pem).unwrap();
            Caller::from_certificate(&chain[0]).unwrap()
        };
        let node = caller("system:node:w1", Some("system:nodes"));
        assert_eq!((node.name.as_str(), node.is_superuser()), ("system:node:w1", false));
        assert!(caller("kube-apiserver-kubelet-client", Some(MASTERS)).is_superuser());
        let review = subject_access_review(&node, "w2", "create", "proxy");
        assert_eq!(review["spec"]["groups"], json!(["system:nodes", AUTHENTICATED]));
        assert_eq!(review["spec"]["resourceAttributes"]["name"], "w2");
    }
}
