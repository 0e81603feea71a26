//! Kubeconfigs of several forms.

use std::path::Path;

use expect_test::{Expect, expect};

use super::*;

fn written() -> String {
    let servers = ["10.0.0.1:6443".to_owned(), "10.0.0.2:6443".to_owned()];
    let identity = Identity { chain_pem: "CHAIN".into(), key_pem: "KEY".into() };
    render(&servers, &Roots { pem: "CA".into() }, &identity).unwrap()
}

fn read(text: &str, context: Option<&str>) -> Result<Access> {
    access(&Kubeconfig::parse(text, Path::new("."))?, context)
}

/// A kubeconfig with these fields of the cluster and of the user.
fn with(cluster: &str, user: &str) -> Result<Access> {
    read(
        &format!(
            "clusters: [{{name: c, cluster: {{server: 'https://a.example', {cluster}}}}}]\n\
             users: [{{name: u, user: {{{user}}}}}]\n\
             contexts: [{{name: x, context: {{cluster: c, user: u}}}}]\ncurrent-context: x\n"
        ),
        None,
    )
}

#[test]
fn written_kubeconfig_can_be_read() {
    let access = read(&written(), None).unwrap();
    assert_eq!(access.servers, ["10.0.0.1:6443", "10.0.0.2:6443"]);
    assert_eq!(access.roots.unwrap().pem, "CA");
    assert_eq!(access.identity.unwrap().key_pem, "KEY");
    assert_eq!(access.namespace, None);
}

#[test]
fn missing_context_error_lists_the_others() {
    let error = read(&written(), Some("prod")).unwrap_err().to_string();
    assert_eq!(error, "it has no context \"prod\", only kontiki");
}

#[test]
fn first_definition_wins_when_files_are_merged() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
        path
    };
    write("b/token", "from-b\r\n");
    let paths = [
        write("a", "contexts: null\nclusters: [{name: c, cluster: {server: 'https://first'}}]\n"),
        write(
            "b/config",
            "current-context: x\ncontexts: [{name: x, context: {cluster: c, user: u, namespace: n}}]\n\
             clusters: [{name: c, cluster: {server: 'https://second'}}]\n\
             users: [{name: u, user: {tokenFile: token}}]\n",
        ),
    ];
    let access = load(&paths, None).unwrap();
    assert_eq!(access.servers, ["first:443"]);
    assert_eq!(access.namespace.as_deref(), Some("n"));
    assert_eq!(access.route.headers["authorization"], "Bearer from-b");
}

#[test]
fn proxy_and_tls_settings_are_read() {
    let access =
        with("tls-server-name: other, insecure-skip-tls-verify: true", "token: t").unwrap();
    assert_eq!(access.route.server_name.as_deref(), Some("other"));
    assert!(access.route.unverified && access.identity.is_none() && access.roots.is_none());
    let access = with("proxy-url: 'http://p:3128'", "as: jane, as-groups: [a, b]").unwrap();
    assert!(access.route.proxy.is_some());
    assert_eq!(access.route.headers["impersonate-user"], "jane");
    assert_eq!(access.route.headers.get_all("impersonate-group").iter().count(), 2);
}

#[test]
fn server_url_may_have_a_path() {
    for (server, path, host) in [
        ("https://a.example/k8s/clusters/c-1/", "/k8s/clusters/c-1", "a.example:443"),
        ("https://a.example:8443/", "", "a.example:8443"),
        ("https://[fd00::1]:6443", "", "[fd00::1]:6443"),
        ("a.example", "", "a.example:443"),
    ] {
        let cluster = Cluster { server: server.to_owned(), ..Cluster::default() };
        assert_eq!(servers(&cluster).unwrap(), (path.to_owned(), vec![host.to_owned()]));
    }
}

#[test]
fn unsupported_fields_are_reported_with_advice() {
    let check = |cluster: &str, user: &str, expected: Expect| {
        expected.assert_eq(&format!("{:#}", with(cluster, user).unwrap_err()));
    };
    check(
        "proxy-url: 'https://p'",
        "",
        expect!["proxy-url https://p: only http and socks5 are supported; use kubectl"],
    );
    check(
        "",
        "auth-provider: {name: gcp}",
        expect!["its user logs in by an auth-provider, which is not supported; use kubectl"],
    );
    check(
        "",
        "client-certificate-data: QQ==",
        expect!["it has a client-certificate and no client-key"],
    );
}
