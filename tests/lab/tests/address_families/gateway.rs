//! A Gateway with addresses of its own, in a running cluster that gets the definitions late.

use std::{fs, time::Duration};

use anyhow::{Result, ensure};
use kontiki_base::pki::Authority;
use kontiki_json::{Value, json};

use super::{Fixture, STEP_MAX, texts};

pub(super) const POOL: &str = "--load-balancer-pool=10.99.0.200-10.99.0.203,fd99::200/126";

const OBJECTS: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge, namespace: default}
spec:
  gatewayClassName: kontiki
  addresses: [{value: 10.99.0.202}, {value: 'fd99::202'}]
  listeners: [{name: tls, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: edge}]}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web, namespace: default}
spec:
  parentRefs: [{name: edge}]
  rules: [{backendRefs: [{name: web, port: 80}]}]
";

/// A definition without a schema.
fn definition(kind: &str, plural: &str, scope: &str) -> Value {
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {
            "name": format!("{plural}.gateway.networking.k8s.io"),
            "annotations": {"api-approved.kubernetes.io": "unapproved, for a test"},
        },
        "spec": {
            "group": "gateway.networking.k8s.io", "scope": scope,
            "names": {"kind": kind, "plural": plural},
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": schema}, "subresources": {"status": {}},
            }],
        },
    })
}

impl Fixture {
    /// An Ingress has the same host and port on the nodes, with a certificate of another authority.
    pub(super) fn check_gateway(&self) -> Result<()> {
        let (cluster, authority) = (&self.0, Authority::generate("gateways")?);
        let roots = cluster.lab().directory().join("gateways.pem").display().to_string();
        fs::write(&roots, &authority.certificate_pem)?;
        self.issue("edge", &authority, Duration::from_secs(3600))?;
        cluster.apply(&definition("GatewayClass", "gatewayclasses", "Cluster").to_string())?;
        cluster.apply(&definition("Gateway", "gateways", "Namespaced").to_string())?;
        cluster.apply(&definition("HTTPRoute", "httproutes", "Namespaced").to_string())?;
        cluster.eventually_blocking("the kinds are served", STEP_MAX, || cluster.apply(OBJECTS))?;
        cluster.eventually_blocking("the Gateway has addresses and a route", STEP_MAX, || {
            let status = self.get("gateways", "edge")?["status"].take();
            let addresses = texts(&status["addresses"], |address| &address["value"]);
            ensure!(addresses == ["10.99.0.202", "fd99::202"], "{status}");
            ensure!(status["listeners"][0]["attachedRoutes"] == 1, "{status}");
            Ok(())
        })?;
        for to in ["::10.99.0.202:", "::[fd99::202]:"] {
            let curl = ["curl", "-sSfm2", "--noproxy", "*", "--cacert", &roots, "--connect-to", to];
            let curl = [&curl[..], &["https://shop.example/hostname"][..]].concat();
            for client in [cluster.lab().lan(), cluster.lab().host(&cluster.workers()[0])?] {
                let answer = cluster.eventually_blocking(to, STEP_MAX, || client.run(&curl))?;
                ensure!(answer.trim() == "web", "{to}: {answer}");
            }
        }
        cluster.kontiki(&["delete", "gateways", "edge"])?;
        cluster.eventually_blocking("the Gateway's Service is gone", STEP_MAX, || {
            let services = cluster.kontiki(&["get", "services"])?;
            ensure!(!services.contains("LoadBalancer"), "{services}");
            Ok(())
        })
    }
}
