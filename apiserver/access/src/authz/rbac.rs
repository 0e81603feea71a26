//! Role-based access control.
//!
//! A [`Policy`] has one index for the cluster and one for each namespace. An index is rebuilt only
//! when roles or bindings of its scope change. It maps subjects to bindings, so a decision reads
//! only the bindings of the user and its groups.

use std::{collections::HashMap, sync::Arc};

use k8s_openapi::{
    api::rbac::v1::{
        ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef, Subject,
    },
    apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta},
};
use kontiki_api::{
    selector::Selector,
    user::{SERVICE_ACCOUNT_PREFIX, UserInfo},
};

use super::attributes::Attributes;

/// All roles and bindings. Cloning it copies one pointer per namespace.
#[derive(Clone, Default)]
pub struct Policy {
    cluster: Arc<ScopeIndex>,
    namespaces: HashMap<Arc<str>, Arc<ScopeIndex>>,
}

/// The roles and bindings of one namespace, or those of the cluster.
#[derive(Default)]
struct ScopeIndex {
    /// Rules by the name of their role.
    roles: HashMap<String, Vec<PolicyRule>>,
    users: HashMap<String, Vec<SubjectBinding>>,
    groups: HashMap<String, Vec<SubjectBinding>>,
}

struct SubjectBinding {
    role: BoundRole,
    /// Name of the binding.
    binding: Arc<str>,
    /// Whether the subject is a ServiceAccount, not a User.
    account: bool,
}

/// The role that a binding refers to. If it does not exist, the binding grants nothing.
enum BoundRole {
    Cluster(Arc<str>),
    /// A Role in the namespace of the binding.
    Namespaced(Arc<str>),
}

/// A binding that applies to a user.
struct MatchingBinding<'a> {
    /// Namespace of the binding; empty for a ClusterRoleBinding.
    namespace: &'a str,
    binding: &'a SubjectBinding,
    rules: &'a [PolicyRule],
    /// Kind (`User` or `Group`) and name of the subject.
    subject: (&'static str, &'a str),
}

impl Policy {
    /// Replaces the ClusterRoles and ClusterRoleBindings.
    pub fn set_cluster(&mut self, roles: &[ClusterRole], bindings: &[ClusterRoleBinding]) {
        let mut index = ScopeIndex::default();
        for role in roles {
            let name = role.metadata.name.clone().unwrap_or_default();
            index.roles.insert(name, cluster_role_rules(role, roles));
        }
        for binding in bindings {
            index.bind("", &binding.metadata, &binding.role_ref, binding.subjects.as_deref());
        }
        self.cluster = Arc::new(index);
    }

    /// Replaces the Roles and RoleBindings of a namespace.
    pub fn set_namespace(&mut self, namespace: &str, roles: &[Role], bindings: &[RoleBinding]) {
        if roles.is_empty() && bindings.is_empty() {
            self.namespaces.remove(namespace);
            return;
        }
        let mut index = ScopeIndex::default();
        for role in roles {
            let name = role.metadata.name.clone().unwrap_or_default();
            index.roles.insert(name, role.rules.clone().unwrap_or_default());
        }
        for binding in bindings {
            index.bind(
                namespace,
                &binding.metadata,
                &binding.role_ref,
                binding.subjects.as_deref(),
            );
        }
        self.namespaces.insert(namespace.into(), Arc::new(index));
    }

    /// Whether a rule allows the request.
    pub fn allows(&self, attributes: &Attributes<'_>) -> bool {
        self.rules_for(attributes.user, attributes.namespace)
            .any(|rule| rule_allows(rule, attributes))
    }

    /// The binding that allows the request, for the audit log.
    pub fn allowed_by(&self, attributes: &Attributes<'_>) -> Option<String> {
        let mut matching = self.find(attributes.user, attributes.namespace);
        let matching = matching
            .find(|matching| matching.rules.iter().any(|rule| rule_allows(rule, attributes)))?;
        Some(format!("RBAC: allowed by {}", matching.origin()))
    }

    /// The rules that apply to a user in the whole cluster and in `namespace`, unless it is empty.
    pub fn rules_for<'a>(
        &'a self,
        user: &'a UserInfo,
        namespace: &'a str,
    ) -> impl Iterator<Item = &'a PolicyRule> {
        self.find(user, namespace).flat_map(|matching| matching.rules)
    }

    fn find<'a>(
        &'a self,
        user: &'a UserInfo,
        namespace: &'a str,
    ) -> impl Iterator<Item = MatchingBinding<'a>> {
        let own = self.namespaces.get(namespace).map(|index| (namespace, &**index));
        let indexes = std::iter::once(("", &*self.cluster)).chain(own);
        indexes.flat_map(move |(namespace, index)| {
            let as_user =
                index.users.get(&user.name).map(|bindings| (("User", &*user.name), bindings));
            let as_member = user.groups.iter().filter_map(|group| {
                index.groups.get(group).map(|bindings| (("Group", group.as_str()), bindings))
            });
            as_user.into_iter().chain(as_member).flat_map(move |(subject, bindings)| {
                bindings.iter().filter_map(move |binding| {
                    let rules = self.rules(index, &binding.role)?;
                    Some(MatchingBinding { namespace, binding, rules, subject })
                })
            })
        })
    }

    fn rules<'a>(&'a self, index: &'a ScopeIndex, role: &BoundRole) -> Option<&'a [PolicyRule]> {
        let rules = match role {
            BoundRole::Cluster(name) => self.cluster.roles.get(&**name),
            BoundRole::Namespaced(name) => index.roles.get(&**name),
        };
        rules.map(Vec::as_slice)
    }
}

impl ScopeIndex {
    fn bind(
        &mut self,
        namespace: &str,
        binding: &ObjectMeta,
        role: &RoleRef,
        subjects: Option<&[Subject]>,
    ) {
        let binding: Arc<str> = binding.name.as_deref().unwrap_or_default().into();
        let role_name: Arc<str> = role.name.as_str().into();
        for subject in subjects.unwrap_or_default() {
            let account = subject.kind == "ServiceAccount";
            let bindings = match subject.kind.as_str() {
                "User" => self.users.entry(subject.name.clone()),
                "Group" => self.groups.entry(subject.name.clone()),
                "ServiceAccount" => {
                    let home = subject.namespace.as_deref().unwrap_or(namespace);
                    let user = format!("{SERVICE_ACCOUNT_PREFIX}{home}:{}", subject.name);
                    self.users.entry(user)
                }
                _ => continue,
            };
            let role = if role.kind == "ClusterRole" {
                BoundRole::Cluster(role_name.clone())
            } else {
                BoundRole::Namespaced(role_name.clone())
            };
            bindings.or_default().push(SubjectBinding { role, binding: binding.clone(), account });
        }
    }
}

impl MatchingBinding<'_> {
    /// Binding, role and subject in the wording of kube-apiserver.
    fn origin(&self) -> String {
        let SubjectBinding { role, binding, account } = self.binding;
        let binding = match self.namespace {
            "" => format!("ClusterRoleBinding {binding:?}"),
            namespace => format!("RoleBinding {:?}", format!("{binding}/{namespace}")),
        };
        let role = match role {
            BoundRole::Cluster(name) => format!("ClusterRole {name:?}"),
            BoundRole::Namespaced(name) => format!("Role {name:?}"),
        };
        let (kind, name) = self.subject;
        let of_account = name.strip_prefix(SERVICE_ACCOUNT_PREFIX).filter(|_| *account);
        let subject = match of_account.and_then(|account| account.split_once(':')) {
            Some((home, name)) => format!("ServiceAccount {:?}", format!("{name}/{home}")),
            None => format!("{kind} {name:?}"),
        };
        format!("{binding} of {role} to {subject}")
    }
}

/// The rules of a ClusterRole with those of the roles that it aggregates.
fn cluster_role_rules(role: &ClusterRole, all: &[ClusterRole]) -> Vec<PolicyRule> {
    let mut rules = role.rules.clone().unwrap_or_default();
    let selectors = role
        .aggregation_rule
        .as_ref()
        .and_then(|rule| rule.cluster_role_selectors.as_deref())
        .unwrap_or_default();
    for other in all {
        if selectors.iter().any(|selector| selects(selector, other)) {
            // The aggregation controller may have written them into the role already.
            let others: Vec<_> =
                other.rules.iter().flatten().filter(|r| !rules.contains(r)).collect();
            rules.extend(others.into_iter().cloned());
        }
    }
    rules
}

fn selects(selector: &LabelSelector, role: &ClusterRole) -> bool {
    Selector::from_typed(Some(selector))
        .is_ok_and(|selector| selector.matches(&role.metadata.labels))
}

/// Whether a rule allows the request.
pub fn rule_allows(rule: &PolicyRule, attributes: &Attributes<'_>) -> bool {
    let has = |list: Option<&Vec<String>>, value: &str| {
        list.into_iter().flatten().any(|item| item == "*" || item == value)
    };
    if !has(Some(&rule.verbs), attributes.verb) {
        return false;
    }
    if !attributes.is_resource {
        return rule.non_resource_urls.iter().flatten().any(|url| {
            url == attributes.path
                || url.strip_suffix('*').is_some_and(|head| attributes.path.starts_with(head))
        });
    }
    let names = rule.resource_names.as_deref().unwrap_or_default();
    has(rule.api_groups.as_ref(), attributes.group)
        && resource_matches(rule, attributes)
        && (names.is_empty() || names.iter().any(|name| name == attributes.name))
}

fn resource_matches(rule: &PolicyRule, attributes: &Attributes<'_>) -> bool {
    let (resource, subresource) = (attributes.resource, attributes.subresource);
    rule.resources.iter().flatten().any(|allowed| {
        if allowed == "*" {
            return true;
        }
        // Access reviews may ask for `pods/log` as the resource, without a subresource.
        let is_named = match allowed.strip_prefix(resource) {
            Some("") => subresource.is_empty(),
            Some(rest) => !subresource.is_empty() && rest.strip_prefix('/') == Some(subresource),
            None => false,
        };
        is_named || !subresource.is_empty() && allowed.strip_prefix("*/") == Some(subresource)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kontiki_json::{Value, json};

    fn policy() -> Policy {
        let roles = [
            json!({"metadata": {"name": "view", "labels": {"agg": "yes"}}, "rules": [
                {"apiGroups": [""], "resources": ["pods", "pods/log"], "verbs": ["get", "list"]},
                {"nonResourceURLs": ["/metrics", "/logs/*"], "verbs": ["get"]},
            ]}),
            json!({"metadata": {"name": "all"}, "rules": [],
                "aggregationRule": {"clusterRoleSelectors": [{"matchLabels": {"agg": "yes"}}]}}),
        ];
        let mut policy = Policy::default();
        policy.set_cluster(
            &roles.map(read),
            &[read(json!({
                "metadata": {"name": "b"},
                "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "all"},
                "subjects": [{"kind": "Group", "name": "viewers"}],
            }))],
        );
        policy.set_namespace(
            "a",
            &[read(json!({
                "metadata": {"namespace": "a", "name": "one"},
                "rules": [{"apiGroups": ["apps"], "resources": ["*/scale"], "resourceNames": ["web"], "verbs": ["*"]}],
            }))],
            &[read(binding("Role", "one")), read(binding("ClusterRole", "late"))],
        );
        policy
    }

    fn read<T: kontiki_api::Object>(value: Value) -> T {
        T::from_value(value).unwrap()
    }

    fn binding(kind: &str, role: &str) -> Value {
        json!({
            "metadata": {"namespace": "a", "name": format!("of-{role}")},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": role},
            "subjects": [{"kind": "ServiceAccount", "name": "sa"}, {"kind": "User", "name": "ann"}],
        })
    }

    fn check(user: &UserInfo, request: &str, expected: bool) {
        with_attributes(user, request, |attributes| {
            assert_eq!(policy().allows(attributes), expected, "{request}");
        });
    }

    /// `VERB GROUP/RESOURCE[/SUB] NAMESPACE NAME` or `VERB PATH`.
    fn with_attributes(user: &UserInfo, request: &str, then: impl FnOnce(&Attributes<'_>)) {
        let words: Vec<&str> = request.split(' ').collect();
        let path = words[1].starts_with('/');
        let mut parts = words[1].split('/');
        let attributes = Attributes {
            user,
            verb: words[0],
            is_resource: !path,
            namespace: words.get(2).copied().unwrap_or_default(),
            group: if path { "" } else { parts.next().unwrap().trim_matches('-') },
            version: "*",
            resource: if path { "" } else { parts.next().unwrap() },
            subresource: if path { "" } else { parts.next().unwrap_or_default() },
            name: words.get(3).copied().unwrap_or_default(),
            label_selector: "",
            field_selector: "",
            path: if path { words[1] } else { "" },
        };
        then(&attributes);
    }

    #[test]
    fn rules_allow_only_their_verbs_groups_resources_and_names() {
        let viewer = UserInfo::new("eve", &["viewers"]);
        check(&viewer, "get -/pods a x", true);
        check(&viewer, "list -/pods", true);
        check(&viewer, "get -/pods/log a x", true);
        check(&viewer, "get -/pods/exec a x", false);
        with_attributes(&viewer, "get -/pods a x", |attributes| {
            let review = |resource| policy().allows(&Attributes { resource, ..*attributes });
            assert!(review("pods/log") && !review("pods/exec"), "the resource of an access review");
        });
        check(&viewer, "delete -/pods a x", false);
        check(&viewer, "get apps/deployments a x", false);
        check(&viewer, "get /metrics", true);
        check(&viewer, "get /logs/a/b", true);
        check(&viewer, "get /debug", false);
        let account = UserInfo::new("system:serviceaccount:a:sa", &[]);
        check(&account, "patch apps/deployments/scale a web", true);
        check(&account, "patch apps/deployments/scale a other", false);
        check(&account, "patch apps/deployments/scale b web", false);
        check(&account, "patch apps/deployments a web", false);
    }
    #[test]
    fn a_binding_takes_effect_when_its_role_is_created_later() {
        let mut policy = policy();
        let ann = UserInfo::new("ann", &[]);
        let check = |policy: &Policy, expected: Option<&str>| {
            with_attributes(&ann, "get -/secrets a x", |attributes| {
                assert_eq!(policy.allowed_by(attributes).as_deref(), expected);
                assert_eq!(policy.allows(attributes), expected.is_some());
            });
        };
        check(&policy, None);
        let late = json!({"metadata": {"name": "late"},
            "rules": [{"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"]}]});
        policy.set_cluster(&[read(late)], &[]);
        let by = r#"RBAC: allowed by RoleBinding "of-late/a" of ClusterRole "late" to User "ann""#;
        check(&policy, Some(by));
        policy.set_namespace("a", &[], &[]);
        check(&policy, None);
    }

    #[test]
    fn the_reason_names_the_service_account_of_the_binding() {
        let account = UserInfo::new("system:serviceaccount:a:sa", &[]);
        with_attributes(&account, "get apps/deployments/scale a web", |attributes| {
            let by =
                r#"RBAC: allowed by RoleBinding "of-one/a" of Role "one" to ServiceAccount "sa/a""#;
            assert_eq!(policy().allowed_by(attributes).as_deref(), Some(by));
        });
    }
}
