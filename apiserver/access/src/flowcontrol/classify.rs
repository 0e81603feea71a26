//! Which FlowSchema and flow a request belongs to. Pure.

use kontiki_api::user::{SERVICE_ACCOUNT_PREFIX, UserInfo};
use kontiki_json::Value;

use crate::request_info::RequestInfo;

/// How the requests of a FlowSchema are divided into flows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Distinguisher {
    /// They are one flow.
    None,
    /// By user.
    User,
    /// By namespace.
    Namespace,
}

/// The rules of one FlowSchema.
#[derive(Debug)]
pub struct Matcher {
    pub name: String,
    pub uid: String,
    /// `matchingPrecedence`: the lowest value is tried first.
    pub precedence: i64,
    /// The priority level of its requests.
    pub level: String,
    /// How its requests are divided into flows.
    pub distinguisher: Distinguisher,
    rules: Vec<Rule>,
}

#[derive(Debug)]
struct Rule {
    subjects: Vec<Subject>,
    resources: Vec<ResourceRule>,
    urls: Vec<NonResourceRule>,
}

#[derive(Debug, PartialEq, Eq)]
enum Subject {
    User(String),
    Group(String),
    /// All service accounts of a namespace: the prefix of their user names.
    ServiceAccounts(String),
    Unknown,
}

#[derive(Debug)]
struct ResourceRule {
    verbs: Names,
    groups: Names,
    resources: Names,
    cluster_scope: bool,
    namespaces: Names,
}

#[derive(Debug)]
struct NonResourceRule {
    verbs: Names,
    urls: Vec<String>,
}

/// A list of names in which `*` stands for all.
#[derive(Debug)]
struct Names {
    all: bool,
    names: Vec<String>,
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn items<'a>(value: &'a Value, field: &str) -> impl Iterator<Item = &'a Value> {
    value[field].as_array().into_iter().flatten()
}

impl Names {
    fn from_rule(rule: &Value, field: &str) -> Names {
        let names: Vec<String> = items(rule, field).map(text).collect();
        Names { all: names.iter().any(|name| name == "*"), names }
    }

    fn has(&self, name: &str) -> bool {
        self.all || self.names.iter().any(|known| known == name)
    }

    fn has_subresource(&self, resource: &str, subresource: &str) -> bool {
        self.all
            || self.names.iter().any(|name| {
                let rest = name.strip_prefix(resource);
                rest.and_then(|rest| rest.strip_prefix('/')) == Some(subresource)
            })
    }
}

impl Matcher {
    /// Reads a `FlowSchema`.
    pub fn read(schema: &Value) -> Matcher {
        let (metadata, spec) = (&schema["metadata"], &schema["spec"]);
        let distinguisher = match spec["distinguisherMethod"]["type"].as_str() {
            Some("ByUser") => Distinguisher::User,
            Some("ByNamespace") => Distinguisher::Namespace,
            _ => Distinguisher::None,
        };
        let rule = |rule: &Value| Rule {
            subjects: items(rule, "subjects").map(Subject::read).collect(),
            resources: items(rule, "resourceRules").map(ResourceRule::read).collect(),
            urls: items(rule, "nonResourceRules").map(NonResourceRule::read).collect(),
        };
        Matcher {
            name: text(&metadata["name"]),
            uid: text(&metadata["uid"]),
            precedence: spec["matchingPrecedence"].as_i64().unwrap_or_default(),
            level: text(&spec["priorityLevelConfiguration"]["name"]),
            distinguisher,
            rules: items(spec, "rules").map(rule).collect(),
        }
    }

    /// Whether a request belongs to this FlowSchema.
    pub fn matches(&self, user: &UserInfo, info: &RequestInfo) -> bool {
        self.rules.iter().any(|rule| {
            rule.subjects.iter().any(|subject| subject.is(user))
                && if info.is_resource {
                    rule.resources.iter().any(|resource| resource.matches(info))
                } else {
                    rule.urls.iter().any(|url| url.matches(info))
                }
        })
    }

    /// The flow distinguisher of a request.
    pub fn flow<'a>(&self, user: &'a UserInfo, info: &'a RequestInfo) -> &'a str {
        match self.distinguisher {
            Distinguisher::None => "",
            Distinguisher::User => &user.name,
            Distinguisher::Namespace => &info.namespace,
        }
    }
}

impl Subject {
    fn read(subject: &Value) -> Subject {
        let name = |field: &str| text(&subject[field]["name"]);
        match subject["kind"].as_str() {
            Some("User") => Subject::User(name("user")),
            Some("Group") => Subject::Group(name("group")),
            Some("ServiceAccount") => {
                let namespace = text(&subject["serviceAccount"]["namespace"]);
                let accounts = format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:");
                match name("serviceAccount").as_str() {
                    "*" => Subject::ServiceAccounts(accounts),
                    name => Subject::User(accounts + name),
                }
            }
            _ => Subject::Unknown,
        }
    }

    fn is(&self, user: &UserInfo) -> bool {
        match self {
            Subject::User(name) => name == "*" || *name == user.name,
            Subject::Group(group) => group == "*" || user.in_group(group),
            Subject::ServiceAccounts(prefix) => user.name.starts_with(prefix.as_str()),
            Subject::Unknown => false,
        }
    }
}

impl ResourceRule {
    fn read(rule: &Value) -> ResourceRule {
        ResourceRule {
            verbs: Names::from_rule(rule, "verbs"),
            groups: Names::from_rule(rule, "apiGroups"),
            resources: Names::from_rule(rule, "resources"),
            cluster_scope: rule["clusterScope"].as_bool().unwrap_or_default(),
            namespaces: Names::from_rule(rule, "namespaces"),
        }
    }

    fn matches(&self, info: &RequestInfo) -> bool {
        let resource = if info.subresource.is_empty() {
            self.resources.has(&info.resource)
        } else {
            self.resources.has_subresource(&info.resource, &info.subresource)
        };
        let in_scope = if info.namespace.is_empty() {
            self.cluster_scope
        } else {
            self.namespaces.has(&info.namespace)
        };
        resource && in_scope && self.verbs.has(info.verb) && self.groups.has(&info.group)
    }
}

impl NonResourceRule {
    fn read(rule: &Value) -> NonResourceRule {
        let urls = items(rule, "nonResourceURLs").map(text).collect();
        NonResourceRule { verbs: Names::from_rule(rule, "verbs"), urls }
    }

    fn matches(&self, info: &RequestInfo) -> bool {
        self.verbs.has(info.verb)
            && self.urls.iter().any(|url| match url.strip_suffix('*') {
                Some(prefix) => info.path.starts_with(prefix),
                None => info.path == *url,
            })
    }
}

#[cfg(test)]
mod tests {
    use http::Method;
    use kontiki_base::query::Query;

    use super::*;
    use crate::flowcontrol::defaults;

    /// The FlowSchema, level and flow of a request with the default objects.
    fn check(user: &str, groups: &[&str], method: &Method, uri: &str, expected: &str) {
        let mut schemas: Vec<Matcher> = defaults::schemas().iter().map(Matcher::read).collect();
        schemas.sort_by(|a, b| (a.precedence, &a.name).cmp(&(b.precedence, &b.name)));
        let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
        let info = RequestInfo::parse(method, path, &Query::parse(query));
        let user = match user {
            "anonymous" => UserInfo::anonymous(),
            name => UserInfo::new(name, groups),
        };
        let found = schemas.iter().find(|schema| schema.matches(&user, &info)).unwrap();
        let seen = format!("{} {} {}", found.name, found.level, found.flow(&user, &info));
        assert_eq!(seen.trim(), expected, "{} {method} {uri}", user.name);
    }

    #[test]
    fn default_schemas_classify_requests_like_kube_apiserver() {
        let (get, put, post) = (Method::GET, Method::PUT, Method::POST);
        let lease = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/x";
        let pods = "/api/v1/namespaces/a/pods";
        check("root", &["system:masters"], &get, pods, "exempt exempt");
        check("anonymous", &[], &get, "/readyz", "probes exempt");
        check("anonymous", &[], &get, "/version", "global-default global-default system:anonymous");
        check("jane", &[], &post, pods, "global-default global-default jane");
        let node = "system:node:n1";
        let nodes: &[&str] = &["system:nodes"];
        let status = "/api/v1/nodes/n1/status";
        check(node, nodes, &put, status, "system-node-high node-high system:node:n1");
        check(node, nodes, &put, lease, "system-node-high node-high system:node:n1");
        check(node, nodes, &get, "/api/v1/nodes/n1/proxy", "system-nodes system system:node:n1");
        check(node, nodes, &get, pods, "system-nodes system system:node:n1");
        let manager = "system:kube-controller-manager";
        check(
            manager,
            &[],
            &put,
            lease,
            &format!("system-leader-election leader-election {manager}"),
        );
        check(manager, &[], &get, pods, "kube-controller-manager workload-high a");
        check(
            manager,
            &[],
            &get,
            "/api/v1/namespaces/a/endpoints/x",
            &format!("endpoint-controller workload-high {manager}"),
        );
        check("system:kube-scheduler", &[], &get, "/api/v1/pods", "kube-scheduler workload-high");
        let accounts: &[&str] = &["system:serviceaccounts"];
        let own = "system:serviceaccount:kube-system:x";
        check(own, accounts, &get, pods, "kube-system-service-accounts workload-high a");
        let other = "system:serviceaccount:apps:x";
        check(other, accounts, &get, pods, &format!("service-accounts workload-low {other}"));
    }
}
