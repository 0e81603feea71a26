//! Requests that go on during all rotations, as from a pod that read its CA once, at its start.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Result, ensure};
use http::Method;
use kontiki_api::k8s_openapi::api::core::v1::Secret;
use kontiki_base::{
    tasks::{TaskKind, Tasks},
    tls::Roots,
};
use kontiki_client::{Informer, ListOptions};
use kontiki_json::{Value, json};
use kontiki_tests::{TIMEOUT, eventually, server::Server};
use tokio::sync::watch;

use super::calls::{SECRETS, account_token, file, post, with_token};

/// Between two rounds of requests.
const PAUSE: Duration = Duration::from_millis(30);

/// Writes a Secret through one server and reads it through the other, on new connections.
pub(crate) struct Load {
    /// The service account token that it uses.
    pub(crate) token: watch::Sender<String>,
    /// The CA from before all rotations.
    pub(crate) roots: Roots,
    /// The number of rounds that succeeded, or the first failure.
    rounds: watch::Receiver<Result<u64, String>>,
    saw_deletion: Arc<AtomicBool>,
    tasks: Tasks,
}

impl Load {
    pub(crate) async fn start(one: &Server, two: &Server) -> Result<Load> {
        let binding = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
            "metadata": {"name": "load"},
            "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "ServiceAccount", "namespace": "default", "name": "default"}],
        });
        let bindings = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
        post(&one.client()?, bindings, &binding).await?;
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "load"}});
        post(&one.client()?, SECRETS, &secret).await?;
        let (token, tokens) = watch::channel(eventually("a token", || account_token(one)).await?);
        let roots = Roots { pem: file(one, "pki/ca.crt")? };
        let (mut servers, first) = ([one.address(), two.address()], token.borrow().clone());
        for address in &servers {
            let client = with_token(address, &roots, &first)?;
            let allowed = || async { Ok(client.call(Method::GET, SECRETS, None).await?) };
            eventually("the binding", allowed).await?;
        }
        let (tasks, saw_deletion) = (Tasks::new(), Arc::new(AtomicBool::new(false)));
        let watcher = with_token(&servers[1], &roots, &first)?;
        let secrets = Informer::start::<Secret>(watcher, ListOptions::namespace("default"), &tasks);
        let seen = saw_deletion.clone();
        secrets.on_change(move |change| {
            seen.fetch_or(change.new.is_none(), Ordering::Relaxed);
        });
        let ((report, rounds), trusted) = (watch::channel(Ok(0)), roots.clone());
        let shutdown = tasks.shutdown();
        tasks.spawn_infallible(TaskKind::logged("load"), async move {
            let mut done = 0;
            while shutdown.run_until_cancelled(tokio::time::sleep(PAUSE)).await.is_some() {
                let token = tokens.borrow().clone();
                match round(&servers, &trusted, &token, done).await {
                    Ok(()) => done += 1,
                    Err(error) => return drop(report.send(Err(format!("{error:#}")))),
                }
                let _ = report.send(Ok(done));
                servers.reverse();
            }
        });
        Ok(Load { token, roots, rounds, saw_deletion, tasks })
    }

    /// Waits for new rounds through both servers. Fails if any request has failed so far.
    pub(crate) async fn check(&self) -> Result<()> {
        let mut rounds = self.rounds.clone();
        let before = rounds.borrow().clone().map_err(anyhow::Error::msg)?;
        let more = rounds.wait_for(|now| now.as_ref().map_or(true, |now| *now > before + 2));
        let after = tokio::time::timeout(TIMEOUT, more).await??.clone();
        ensure!(!self.saw_deletion.load(Ordering::Relaxed), "a watch has seen a Secret deleted");
        after.map(drop).map_err(anyhow::Error::msg)
    }

    pub(crate) async fn stop(self) -> Result<()> {
        let checked = self.check().await;
        self.tasks.stop().await;
        checked
    }
}

async fn round(servers: &[String; 2], roots: &Roots, token: &str, number: u64) -> Result<()> {
    let (path, value) = (format!("{SECRETS}/load"), format!("{number:08}"));
    let patch = json!({"data": {"round": value}}).to_string().into_bytes();
    let body = Some(("application/merge-patch+json", patch));
    with_token(&servers[0], roots, token)?.call(Method::PATCH, &path, body).await?;
    let read = with_token(&servers[1], roots, token)?.call(Method::GET, &path, None).await?;
    let read: Value = serde_json::from_slice(&read.body)?;
    ensure!(read["data"]["round"] == value, "wrote {value}, read {read}");
    Ok(())
}
