//! The modes of impersonation, and the permissions that each of them needs.

use kontiki_access::{authn::extra_key, authz::Attributes};
use kontiki_api::{
    names,
    user::{
        AUTHENTICATED, MASTERS, NODE_PREFIX, NODES, SERVICE_ACCOUNT_PREFIX, UNAUTHENTICATED,
        UserInfo,
    },
};

const AUTHENTICATION: &str = "authentication.k8s.io";
const NODE_NAME: &str = "authentication.kubernetes.io/node-name";
const ASSOCIATED_NODE_KEYS: &str = "authentication.kubernetes.io/associated-node-keys";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// A service account acts as the node that its token names.
    AssociatedNode,
    ArbitraryNode,
    ServiceAccount,
    /// The target is neither a node nor a service account.
    User,
    /// The plain verb `impersonate`, which holds for all requests.
    Unconstrained,
}

/// The permission for one part of the target's identity.
pub(super) struct Permission<'a> {
    pub(super) attributes: Attributes<'a>,
    /// The reason why no authorizer can grant it, if there is one.
    pub(super) prohibition: Option<&'static str>,
}

impl Mode {
    /// Returns the constrained modes in which `caller` could act as `target`, narrowest first.
    pub(super) fn constrained(caller: &UserInfo, target: &UserInfo) -> &'static [Mode] {
        let node = node_name(target);
        if node.is_none() && service_account(target).is_none() {
            return &[Mode::User];
        }
        // The server alone decides the groups and other attributes of nodes and service accounts.
        if !target.uid.is_empty() || !target.groups.is_empty() || !target.extra.is_empty() {
            return &[];
        }
        match node {
            Some(node) if runs_on(caller, node) => &[Mode::AssociatedNode, Mode::ArbitraryNode],
            Some(_) => &[Mode::ArbitraryNode],
            None => &[Mode::ServiceAccount],
        }
    }

    /// Returns the verb that the caller needs on each part of the target's identity.
    pub(super) fn identity_verb(self) -> &'static str {
        match self {
            Mode::AssociatedNode => "impersonate:associated-node",
            Mode::ArbitraryNode => "impersonate:arbitrary-node",
            Mode::ServiceAccount => "impersonate:serviceaccount",
            Mode::User => "impersonate:user-info",
            Mode::Unconstrained => "impersonate",
        }
    }

    /// Returns the verb that the caller needs on the object of a request, in a constrained mode.
    pub(super) fn request_verb(self, verb: &str) -> Option<String> {
        let (_, mode) = self.identity_verb().split_once(':')?;
        Some(format!("impersonate-on:{mode}:{verb}"))
    }

    /// Returns the caller as authorizers get it, if that differs from the authenticated user. The
    /// pods of a DaemonSet then all ask the same question, so a webhook's answer can be cached.
    pub(super) fn generalized_caller(self, caller: &UserInfo) -> Option<UserInfo> {
        (self == Mode::AssociatedNode).then(|| {
            let keys = caller.extra.keys().cloned().collect();
            UserInfo { extra: [(ASSOCIATED_NODE_KEYS.to_owned(), keys)].into(), ..caller.clone() }
        })
    }

    /// Returns the permissions for the name, UID, groups and extra values of `target`.
    pub(super) fn permissions<'a>(
        self,
        caller: &'a UserInfo,
        target: &'a UserInfo,
    ) -> Vec<Permission<'a>> {
        let is_constrained = self != Mode::Unconstrained;
        let api_group = if is_constrained { AUTHENTICATION } else { "" };
        let on = |group: &'a str, resource: &'a str, name: &'a str| Attributes {
            user: caller,
            verb: self.identity_verb(),
            is_resource: true,
            namespace: "",
            group,
            version: "v1",
            resource,
            subresource: "",
            name,
            label_selector: "",
            field_selector: "",
            path: "",
        };
        let on_name = match (self, node_name(target), service_account(target)) {
            (Mode::AssociatedNode, ..) => on(api_group, "nodes", "*"),
            (Mode::ArbitraryNode, Some(node), _) => on(api_group, "nodes", node),
            (_, _, Some((namespace, name))) => {
                Attributes { namespace, ..on(api_group, "serviceaccounts", name) }
            }
            _ => on(api_group, "users", &target.name),
        };
        let mut permissions = vec![Permission { attributes: on_name, prohibition: None }];
        if !target.uid.is_empty() {
            let attributes = on(AUTHENTICATION, "uids", &target.uid);
            permissions.push(Permission { attributes, prohibition: None });
        }
        for group in &target.groups {
            // The target gets this group anyway, and earlier releases asked no permission for it.
            let is_implied = group == AUTHENTICATED
                && target.name != "system:anonymous"
                && !target.in_group(UNAUTHENTICATED);
            // Named alone, it would take the place of a service account's own groups.
            let hides_groups = service_account(target).is_some()
                && target.groups.iter().all(|other| other == AUTHENTICATED);
            if is_implied && !hides_groups && !is_constrained {
                continue;
            }
            let attributes = on(api_group, "groups", group);
            let prohibition = group_prohibition(group).filter(|_| is_constrained);
            permissions.push(Permission { attributes, prohibition });
        }
        for (key, values) in &target.extra {
            for value in values {
                let attributes =
                    Attributes { subresource: key, ..on(AUTHENTICATION, "userextras", value) };
                let prohibition = extra_prohibition(key, value).filter(|_| is_constrained);
                permissions.push(Permission { attributes, prohibition });
            }
        }
        permissions
    }

    /// Adds the groups that follow from the target's name, which need no permission.
    pub(super) fn with_implied_groups(self, mut target: UserInfo) -> UserInfo {
        if matches!(self, Mode::AssociatedNode | Mode::ArbitraryNode) {
            target.groups = vec![NODES.to_owned()];
        } else if target.groups.is_empty()
            && let Some((namespace, _)) = service_account(&target)
        {
            let of_namespace = format!("system:serviceaccounts:{namespace}");
            target.groups = vec!["system:serviceaccounts".to_owned(), of_namespace];
        }
        let implied =
            if target.name == "system:anonymous" { UNAUTHENTICATED } else { AUTHENTICATED };
        if !target.in_group(implied) && !target.in_group(UNAUTHENTICATED) {
            target.groups.push(implied.to_owned());
        }
        target
    }
}

fn node_name(user: &UserInfo) -> Option<&str> {
    user.name.strip_prefix(NODE_PREFIX).filter(|name| names::dns1123_subdomain(name).is_empty())
}

/// Returns the namespace and name of a service account. A name that no account can have belongs to
/// an ordinary user.
fn service_account(user: &UserInfo) -> Option<(&str, &str)> {
    let (namespace, name) = user.name.strip_prefix(SERVICE_ACCOUNT_PREFIX)?.split_once(':')?;
    let is_valid =
        names::dns1123_label(namespace).is_empty() && names::dns1123_subdomain(name).is_empty();
    is_valid.then_some((namespace, name))
}

fn runs_on(caller: &UserInfo, node: &str) -> bool {
    service_account(caller).is_some()
        && caller.extra.get(NODE_NAME).is_some_and(|nodes| *nodes == [node])
}

fn group_prohibition(group: &str) -> Option<&'static str> {
    match group {
        "" => Some("a group needs a name"),
        MASTERS => Some("this group needs the unconstrained verb impersonate"),
        _ => None,
    }
}

fn extra_prohibition(key: &str, value: &str) -> Option<&'static str> {
    if !extra_key::is_valid(key) {
        return Some("an extra key must be a domain and a path in lowercase");
    }
    value.is_empty().then_some("an extra value cannot be empty")
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACCOUNT: &str = "system:serviceaccount:default:default";

    fn user(name: &str, nodes: &[&str]) -> UserInfo {
        let mut user = UserInfo { name: name.to_owned(), ..UserInfo::default() };
        for node in nodes {
            user.extra.entry(NODE_NAME.to_owned()).or_default().push((*node).to_owned());
        }
        user
    }

    #[test]
    fn only_a_service_account_with_one_node_is_associated_with_it() {
        for (caller, expected) in [
            (user(ACCOUNT, &["node1"]), Mode::AssociatedNode),
            (user(ACCOUNT, &["node2"]), Mode::ArbitraryNode),
            (user(ACCOUNT, &["node1", "node2"]), Mode::ArbitraryNode),
            (user(ACCOUNT, &[]), Mode::ArbitraryNode),
            (user("bob", &["node1"]), Mode::ArbitraryNode),
        ] {
            let modes = Mode::constrained(&caller, &user("system:node:node1", &[]));
            assert_eq!(modes[0], expected, "{caller:?}");
        }
    }

    #[test]
    fn authorizers_do_not_learn_the_associated_node() {
        let mode = Mode::AssociatedNode;
        let caller = mode.generalized_caller(&user(ACCOUNT, &["node1"])).unwrap();
        assert_eq!(caller.extra.len(), 1);
        assert_eq!(caller.extra[ASSOCIATED_NODE_KEYS], [NODE_NAME]);
        let target = user("system:node:node1", &[]);
        assert_eq!(mode.permissions(&caller, &target)[0].attributes.name, "*");
    }

    #[test]
    fn groups_follow_from_the_name_and_the_mode() {
        let of_account =
            "system:serviceaccounts,system:serviceaccounts:default,system:authenticated";
        for (mode, name, expected) in [
            (Mode::ServiceAccount, ACCOUNT, of_account),
            (Mode::Unconstrained, ACCOUNT, of_account),
            (Mode::Unconstrained, "system:serviceaccount:a:b:c", AUTHENTICATED),
            (Mode::ArbitraryNode, "system:node:node1", "system:nodes,system:authenticated"),
            (Mode::Unconstrained, "system:node:node1", AUTHENTICATED),
            (Mode::User, "system:anonymous", UNAUTHENTICATED),
        ] {
            assert_eq!(mode.with_implied_groups(user(name, &[])).groups.join(","), expected);
        }
    }
}
