use kontiki_access::authn::ClusterCredential::{self, BootstrapToken, Certificate};
use kontiki_api::user::MASTERS;
use kontiki_pki::token::Role;

use super::*;
use crate::{
    access::Access,
    table::{Path, ROWS, Row},
};

fn request(method: &str, path: &str) -> Request<Bytes> {
    Request::builder().method(method).uri(path).body(Bytes::new()).unwrap()
}

fn example_path(row: &Row) -> String {
    match row.path {
        Path::Exact(path) => path.to_owned(),
        Path::Prefix(path) => format!("{path}/..."),
    }
}

fn example(row: &Row) -> Request<Bytes> {
    request(&row.method.replace('*', "POST"), &example_path(row))
}

/// Runs `authorize` synchronously, which works because it never waits without an API server.
fn authorize(user: &UserInfo, request: &Request<Bytes>) -> Result<Route, Status> {
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    let outcome = std::pin::pin!(super::authorize(user, request)).poll(&mut context);
    let std::task::Poll::Ready(outcome) = outcome else { panic!("the check waits") };
    outcome
}

#[test]
fn no_row_hides_another() {
    for row in ROWS {
        let request = example(row);
        assert_eq!(table::find(request.method(), request.uri().path()).unwrap().route, row.route);
    }
}

#[test]
fn users_who_are_no_administrators_reach_only_their_routes() {
    use Route::*;
    const NODE: &str = "system:node:w1";
    const JOINER: &str = "system:bootstrap:abcdef";
    let agent = Role::Agent.group();
    let server = Role::Server.group();
    let cases: [(&str, &str, Option<ClusterCredential>, &[Route]); 11] = [
        ("system:anonymous", "system:unauthenticated", None, &[]),
        ("developer", "system:authenticated", Some(Certificate), &[]),
        (NODE, "system:authenticated", Some(Certificate), &[]),
        (
            NODE,
            "system:nodes",
            Some(Certificate),
            &[Renew, Takeover, ListServers, Generation, Announce, Feed, UpgradeOrder],
        ),
        (NODE, "system:nodes", None, &[ListServers, Generation, Announce, Feed, UpgradeOrder]),
        (JOINER, "system:bootstrappers", Some(BootstrapToken), &[]),
        (JOINER, agent, Some(BootstrapToken), &[JoinAgent]),
        (JOINER, agent, None, &[]),
        (JOINER, server, Some(BootstrapToken), &[JoinAgent, JoinServer]),
        (JOINER, server, Some(Certificate), &[]),
        (JOINER, server, None, &[]),
    ];
    for (name, group, credential, own) in cases {
        let user = UserInfo::new(name, &[group]);
        let reach = |row| {
            let mut request = example(row);
            if let Some(credential) = credential {
                request.extensions_mut().insert(credential);
            }
            authorize(&user, &request).ok()
        };
        let reached: Vec<Route> = ROWS.iter().filter_map(reach).collect();
        // The handlers of these three use the caller's own rights.
        let expected = [own, &[ObjectHistory, PlaceWorkloads, PlacePod]].concat();
        assert_eq!(reached, expected, "{group} by {credential:?}");
    }
}

#[test]
fn certificates_of_further_cas_reach_no_route_of_members_or_administrators() {
    let user = UserInfo::new("system:node:w1", &[MASTERS, "system:nodes", Role::Server.group()]);
    let reach = |row| {
        let mut request = example(row);
        request.extensions_mut().insert(kontiki_access::serving::ExternalCertificate);
        authorize(&user, &request).ok()
    };
    let reached: Vec<Route> = ROWS.iter().filter_map(reach).collect();
    assert_eq!(reached, [Route::ObjectHistory, Route::PlaceWorkloads, Route::PlacePod]);
}

#[test]
fn agent_token_does_not_get_the_private_keys() {
    let user = UserInfo::new("system:bootstrap:abcdef", &[Role::Agent.group()]);
    let status = authorize(&user, &request("POST", paths::JOIN_SERVER_PATH)).unwrap_err();
    assert_eq!(status.code, 403);
    assert!(status.message.contains("join as an agent, not as a server"));
}

#[test]
fn a_request_without_a_row_reaches_no_handler() {
    let user = UserInfo::new("admin", &[MASTERS]);
    for (method, path) in
        [("PUT", paths::SECRETS_PATH), ("GET", "/kontiki/v1/secrets/"), ("GET", paths::PREFIX)]
    {
        assert_eq!(authorize(&user, &request(method, path)).unwrap_err().code, 404, "{path}");
    }
}

#[test]
fn the_manual_has_the_table() {
    const HEAD: &str = "| route | who may call it | what it does |\n|---|---|---|\n";
    let page = expect_test::expect_file!["../../../docs/reference/routes.md"];
    let mut text = page.data().split(HEAD).next().unwrap().to_owned() + HEAD;
    for row in ROWS {
        let callers = match row.access {
            Access::Administrators => "administrators",
            Access::AdministratorsAndNodes => "nodes, administrators",
            Access::Nodes => "nodes",
            Access::NodeCertificate => "a node's certificate",
            Access::AnyJoinToken => "any join token, administrators",
            Access::ServerJoinToken => "a server's join token, administrators",
            Access::RightOnUrl => "users who may get this URL",
            Access::RightsOnObjects => "users with rights on the objects",
        };
        text +=
            &format!("| `{} {}` | {callers} | {} |\n", row.method, example_path(row), row.purpose);
    }
    page.assert_eq(&text);
}
