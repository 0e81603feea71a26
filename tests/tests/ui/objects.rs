//! The page of one object.

use anyhow::{Context, Result};
use base64::{Engine, engine::general_purpose::STANDARD};
use http::Method;
use kontiki_json::json;

use super::fixture::{DEPLOYMENTS, Fixture, MARKUP, SHOP};

pub(crate) async fn have_events_history_and_yaml(fixture: &Fixture) -> Result<()> {
    let browser = &fixture.browser;
    browser.open("object/Deployment.apps/shop/web")?;
    browser.sees(".facts", &format!("note={MARKUP}")).await?;
    browser.click("//a[.='web-abc-1']").await?;
    browser.sees("[aria-label=Containers]", "main shop:1 CrashLoopBackOff").await?;
    browser.click("//main//a[.='Events']").await?;
    browser.sees("[aria-label=Events]", MARKUP).await?;
    assert_eq!(browser.texts("main img")?.len(), 0);

    browser.open("object/Deployment.apps/shop/web/history")?;
    browser.sees("[aria-label=Managers] tr", "installer Update").await?;
    let path = format!("{DEPLOYMENTS}/web");
    let patch = json!({"spec": {"minReadySeconds": 5}});
    fixture.merge(&format!("{path}?fieldManager=tuner"), &patch).await?;
    browser.sees("[aria-label=Managers] tr", "spec.minReadySeconds").await?;
    browser.sees("[aria-label=Changes]", "tuner changed it").await?;
    yaml_reads_back_as_the_object(fixture).await
}

async fn yaml_reads_back_as_the_object(fixture: &Fixture) -> Result<()> {
    let values = [
        "",
        "yes",
        "null",
        "~",
        "012",
        "1e3",
        "0x1f",
        "1:30",
        "2026-01-01",
        "10.0.0.1",
        "500m",
        "a: b",
        "a #b",
        "a:",
        "- a",
        " a ",
        "*a",
        "\"a\"",
        "a\nb",
        "a\n\n  b\n",
        "a\n\n",
        "\na",
        "a \nb",
        "a\r\nb",
        "\u{1b}[31m",
        "\u{85}\u{202e}",
        "größe 😀",
        "image:1.2/a=b",
    ];
    let data: kontiki_json::Map =
        values.iter().enumerate().map(|(index, value)| (index.to_string(), json!(value))).collect();
    let maps = format!("{SHOP}/configmaps");
    fixture.create(&maps, &json!({"metadata": {"name": "odd"}, "data": data})).await?;
    for (view, path) in [("ConfigMap/shop/odd", &*maps), ("Deployment.apps/shop/api", DEPLOYMENTS)]
    {
        let name = view.rsplit('/').next().context("no name")?;
        fixture.browser.open(&format!("object/{view}/yaml"))?;
        fixture.browser.sees(".yaml", &format!("name: {name}")).await?;
        let text = fixture.browser.run("return document.querySelector('.yaml').textContent")?;
        let text = text.as_str().context("no YAML")?.to_owned();
        let object = format!("{path}/{name}");
        let dry_run = format!("{object}?dryRun=All&fieldValidation=Strict");
        let read = fixture.send(Method::PUT, &dry_run, "application/yaml", text).await?;
        assert_eq!(read, fixture.server.get(&object).await?);
    }
    Ok(())
}

pub(crate) async fn secret_is_hidden_until_asked_for(fixture: &Fixture) -> Result<()> {
    let browser = &fixture.browser;
    let (plain, encoded) = ("open sesame", STANDARD.encode("open sesame"));
    let annotations =
        json!({"kubectl.kubernetes.io/last-applied-configuration": plain, "copy": plain});
    let metadata = json!({"name": "login", "annotations": annotations});
    let secret = json!({"metadata": metadata, "data": {"password": encoded}});
    fixture.create(&format!("{SHOP}/secrets"), &secret).await?;
    for (view, text) in [
        ("resources/Secret", "login shop Opaque 1"),
        ("object/Secret/shop/login", "password Show"),
        ("object/Secret/shop/login/history", "data.password"),
        ("object/Secret/shop/login/yaml", "password: \"(hidden)\""),
    ] {
        browser.open(view)?;
        browser.sees("main", text).await?;
        let page = browser.run("return document.documentElement.outerHTML")?.to_string();
        assert!(!page.contains(plain) && !page.contains(&encoded), "{page}");
    }
    browser.click("//label[.='Show the values']").await?;
    browser.sees(".yaml", &encoded).await?;
    browser.click("//a[.='Summary']").await?;
    browser.click("//button[.='Show']").await?;
    browser.sees("[aria-label=Data]", plain).await
}

pub(crate) async fn custom_kinds_are_shown(fixture: &Fixture) -> Result<()> {
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let column = json!({"name": "Colour", "type": "string", "jsonPath": ".spec.colour"});
    let version = json!({
        "name": "v1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": schema}, "additionalPrinterColumns": [column],
    });
    let names = json!({"plural": "boats", "kind": "Boat"});
    let spec =
        json!({"group": "example.com", "scope": "Cluster", "names": names, "versions": [version]});
    let definition = json!({"metadata": {"name": "boats.example.com"}, "spec": spec});
    fixture.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).await?;
    let boats = "/apis/example.com/v1/boats";
    fixture.stores(boats, "/items", |items| items.is_array()).await?;
    let browser = &fixture.browser;
    browser.click("//nav/a[.='Resources']").await?;
    browser.sees("table", "ConfigMap").await?;
    browser.press("/boats")?;
    browser.click("//a[.='Boat']").await?;
    browser.sees("main", "There are none.").await?;
    // Fields with the names of built-in ones may have any shape.
    let boat = json!({
        "apiVersion": "example.com/v1", "kind": "Boat", "metadata": {"name": "raft"},
        "spec": {"colour": "red", "selector": 1}, "status": {"conditions": [null, {"type": {}}]},
    });
    fixture.create(boats, &boat).await?;
    browser.lists("tbody tr", &["raft red"]).await?;
    browser.click("//a[.='raft']").await?;
    browser.sees(".facts", "Created").await?;
    browser.open("object/Raft.example.com/-/raft")?;
    browser.sees("main", "This cluster has no resource of the kind Raft.example.com.").await
}
