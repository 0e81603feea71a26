//! Plans for ServiceAccounts and their tokens.

use expect_test::{Expect, expect};

use super::{TokensController, plan_account, plan_root_ca, tokens};
use crate::{
    cluster_cache::{Change, Delta, Key, Kind},
    controller::{Controller, Keys},
    options::Options,
    testing::{self, Fake, key},
};

fn check(cache: &str, expected: &Expect) {
    let cache = testing::cache(cache);
    let namespace = Key::new("", "default");
    let account = testing::render(&plan_account(&cache, &namespace));
    let root_ca = testing::render(&plan_root_ca("PEM", &cache, &namespace));
    expected.assert_eq(&format!("{account}\n{root_ca}"));
}

#[test]
fn new_namespace_gets_service_account_and_ca_bundle() {
    check(
        "namespace default",
        &expect![[r#"
        create ServiceAccount default
        create ConfigMap kube-root-ca.crt"#]],
    );
}

#[test]
fn ca_bundle_is_updated_only_if_it_differs() {
    check(
        "
        namespace default
        serviceaccount default
        configmap kube-root-ca.crt data=ca.crt:OLD
        ",
        &expect![[r#"
            because it exists
            patch ConfigMap kube-root-ca.crt {data:{ca.crt:PEM}}"#]],
    );
    check(
        "
        namespace default
        serviceaccount default
        configmap kube-root-ca.crt data=ca.crt:PEM
        ",
        &expect![[r#"
            because it exists
        "#]],
    );
}

#[test]
fn terminating_namespace_gets_no_objects() {
    check(
        "namespace default deleting",
        &expect![[r#"
        because the namespace is being deleted or does not exist
        because the namespace is being deleted or does not exist"#]],
    );
}

#[test]
fn one_plan_is_enough() {
    let mut fake = Fake::new("namespace default");
    let namespace = Key::new("", "default");
    let account = plan_account(&fake.cache, &namespace);
    fake.apply(account, |_| {});
    let root_ca = plan_root_ca("PEM", &fake.cache, &namespace);
    fake.apply(root_ca, |_| {});
    assert!(plan_account(&fake.cache, &namespace).is_idle());
    assert!(plan_root_ca("PEM", &fake.cache, &namespace).is_idle());
}

const TOKEN: &str = r#"Secret t {"type": "kubernetes.io/service-account-token", "metadata": {"annotations": {"kubernetes.io/service-account.name": "robot"}}}"#;

fn token(cache: &str) -> crate::action::Plan {
    tokens::plan(&testing::cache(cache), &key("t"), "PEM", &|claims| Some(claims.sub.clone()))
}

#[test]
fn secret_gets_the_token_of_its_service_account() {
    let mut fake = Fake::new(&format!("serviceaccount robot\n{TOKEN}"));
    let sign = |claims: &kontiki_api::account_token::Claims| {
        assert_eq!((claims.secret.as_str(), claims.account.as_str()), ("t", "robot"));
        Some(claims.sub.clone())
    };
    let first = tokens::plan(&fake.cache, &key("t"), "PEM", &sign);
    testing::check(
        &first,
        &expect![
            "patch Secret t {data:{ca.crt:UEVN namespace:ZGVmYXVsdA== token:c3lzdGVtOnNlcnZpY2VhY2NvdW50OmRlZmF1bHQ6cm9ib3Q=} metadata:{annotations:{kubernetes.io/service-account.uid:ServiceAccount/robot}}}"
        ],
    );
    fake.apply(first, |_| {});
    let again = tokens::plan(&fake.cache, &key("t"), "PEM", &sign);
    testing::check(&again, &expect!["because it is complete"]);
    let renewed = tokens::plan(&fake.cache, &key("t"), "NEW", &sign);
    testing::check(&renewed, &expect!["patch Secret t {data:{ca.crt:TkVX}}"]);
}

#[test]
fn secret_is_deleted_with_its_service_account() {
    let gone = expect![[r#"
        delete Secret t
        because its ServiceAccount does not exist"#]];
    testing::check(&token(TOKEN), &gone);
    let other = TOKEN.replace(
        r#""kubernetes.io/service-account.name": "robot""#,
        r#""kubernetes.io/service-account.name": "robot", "kubernetes.io/service-account.uid": "another""#,
    );
    testing::check(&token(&format!("serviceaccount robot\n{other}")), &gone);
    let mut cache = testing::cache(TOKEN);
    cache.set_revision_seen(Kind::ServiceAccount, Box::new(|| 7));
    testing::check(
        &tokens::plan(&cache, &key("t"), "PEM", &|_| None),
        &expect![[r#"
            because the cache may not show its ServiceAccount yet
            awaits ServiceAccount at 101"#]],
    );
    let opaque = TOKEN.replace("kubernetes.io/service-account-token", "Opaque");
    testing::check(&token(&opaque), &expect!["because it does not exist or is being deleted"]);
}

#[test]
fn service_account_wakes_its_secrets() {
    let fake = Fake::new(&format!("serviceaccount robot\n{TOKEN}"));
    let woken = |name: &str| {
        let metadata = k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta {
            name: Some(name.to_owned()),
            namespace: Some("default".to_owned()),
            ..Default::default()
        };
        let delta = Delta { old: Some(&metadata), new: None };
        let mut keys = Keys::new();
        let controller = TokensController::new(&Options::default());
        controller.wake(&fake.cache, &Change::Metadata(Kind::ServiceAccount, delta), &mut keys);
        keys.len()
    };
    assert_eq!((woken("robot"), woken("other")), (1, 0));
}
