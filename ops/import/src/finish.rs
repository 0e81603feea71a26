//! The commands about the move as a whole: `kontiki import status`, `switch` and `finish`.

use anyhow::{Context, Result, ensure};
use clap::Args;
use http::Method;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume};
use kontiki_api::{
    Object,
    import::{LEFTOVER_LABEL, RECLAIM_POLICY, RECORD_NAME, RECORD_NAMESPACE},
    meta,
};
use kontiki_client::{Client, DeleteOptions, ListOptions, ObjectKey, Patch};
use kontiki_command::{
    output::Output,
    session::{Accept, ConnectionArguments, Session},
};
use kontiki_json::json;

use crate::{
    changes::Digests,
    journal::Journal,
    record::{HAS_ENDED, Nodes, Record},
    steps,
};

/// The paths of the resources that leftovers can have, without their namespace.
const LEFTOVER_RESOURCES: [(&str, &str); 7] = [
    ("/api/v1", "pods"),
    ("/api/v1", "configmaps"),
    ("/api/v1", "serviceaccounts"),
    (RBAC, "rolebindings"),
    (RBAC, "roles"),
    (RBAC, "clusterrolebindings"),
    (RBAC, "clusterroles"),
];
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

#[derive(Args, Debug)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn status(session: &Session) -> Result<()> {
    let client = &session.client;
    if Record::find(client).await?.is_none() {
        return Output.line("No import is under way.");
    }
    let nodes = Nodes::list(client).await?;
    let list =
        |names: &[String]| if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    Output.line(&format!("Taken over: {}", list(&nodes.taken_over)))?;
    Output.line(&format!("Waiting for `kontiki import node`: {}", list(&nodes.waiting)))?;
    match Digests::load() {
        Ok(Some(digests)) => Output.data(&digests.describe_losses(client).await?),
        _ => {
            Output.line("As root on the first server, this also lists what going back would lose.")
        }
    }
}

pub(crate) async fn switch(session: &Session) -> Result<()> {
    Record::update(&session.client, |record| record.may_switch = true).await?;
    Output.line("The nodes that wait in `kontiki import node --wait` switch now.")
}

pub(crate) async fn run(arguments: Arguments) -> Result<()> {
    let session = arguments.connection.open()?;
    let client = &session.client;
    Record::find(client).await?.context(HAS_ENDED)?;
    let waiting = Nodes::list(client).await?.waiting;
    ensure!(
        waiting.is_empty(),
        "these nodes are not taken over: {}. Run `kontiki import node` on each, or delete the Node \
         of a machine that is gone",
        waiting.join(", ")
    );
    if !arguments.yes {
        Output.note(
            "Afterwards you cannot go back, and volumes whose claims are gone are reclaimed as \
             their policy says.",
        );
        kontiki_host::reset::ask_to_go_on()?;
    }
    Record::update(client, |record| record.is_finishing = true).await?;
    // The command also works without root and on other machines, which have no journal.
    if let Ok(mut journal) = Journal::open()
        && journal.entries.first_server.is_some()
    {
        journal.update(|entries| entries.has_ended = true)?;
    }
    steps::done("Closed the way back.");
    restore_reclaim_policies(client).await?;
    steps::done("Gave the volumes their reclaim policies back.");
    delete_leftovers(&session).await?;
    steps::done("Deleted what only the old nodes needed.");
    let record = ObjectKey::new(RECORD_NAMESPACE, RECORD_NAME);
    client.delete::<ConfigMap>(&record, &DeleteOptions::default()).await?;
    Output.line(
        "The move has ended. Never run `kubeadm reset`, `k3s-killall.sh` or `k3s-uninstall.sh` on \
         these hosts: they would delete data of running pods.",
    )
}

async fn restore_reclaim_policies(client: &Client) -> Result<()> {
    for volume in client.list::<PersistentVolume>(&ListOptions::default()).await?.items {
        let object = volume.to_value();
        let Some(policy) = meta::annotation(&object, RECLAIM_POLICY) else { continue };
        let patch = json!({
            "metadata": {"annotations": {RECLAIM_POLICY: null}},
            "spec": {"persistentVolumeReclaimPolicy": policy},
        });
        let key = ObjectKey::from_object(&volume);
        let patched = client.patch::<PersistentVolume>(&key, Patch::Merge(patch)).await;
        patched.with_context(|| format!("cannot change the volume {}", volume.name()))?;
    }
    Ok(())
}

async fn delete_leftovers(session: &Session) -> Result<()> {
    for (prefix, resource) in LEFTOVER_RESOURCES {
        let uri = format!("{prefix}/{resource}?labelSelector={LEFTOVER_LABEL}");
        let list = session.get(&uri, Accept::Json).await?;
        for object in list["items"].as_array().into_iter().flatten() {
            let scope = match meta::namespace(object) {
                "" => String::new(),
                namespace => format!("/namespaces/{namespace}"),
            };
            let path = format!("{prefix}{scope}/{resource}/{}", meta::name(object));
            if let Err(error) = session.client.call(Method::DELETE, &path, None).await
                && !error.is_not_found()
            {
                return Err(error).with_context(|| format!("cannot delete {path}"));
            }
        }
    }
    Ok(())
}
