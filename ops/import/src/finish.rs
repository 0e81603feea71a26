//! The commands about the move as a whole: `kontiki import status`, `switch` and `finish`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use http::Method;
use jiff::Timestamp;
use k8s_openapi::api::{
    coordination::v1::Lease,
    core::v1::{ConfigMap, PersistentVolume},
};
use kontiki_api::{
    Object,
    import::{LEFTOVER_LABEL, RECLAIM_POLICY, RECORD_NAME, RECORD_NAMESPACE},
    meta,
};
use kontiki_client::{Client, DeleteOptions, ListOptions, ObjectKey, Patch};
use kontiki_command::{
    output::Output,
    render::some_of,
    session::{Accept, ConnectionArguments, Session},
};
use kontiki_json::json;

use crate::{
    changes::Digests,
    record::{HAS_ENDED, Nodes, Record},
    server::takeover::{LEASES, READY_TO_SWITCH},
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
/// How long a node that waits for the switch may have been silent.
const SILENCE_MAX: Duration = Duration::from_secs(15);
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

#[derive(Args, Debug)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

#[derive(Args, Debug)]
pub(crate) struct SwitchArguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Also if some nodes do not wait for it
    #[arg(long)]
    force: bool,
}

pub(crate) async fn status(session: &Session) -> Result<()> {
    let client = &session.client;
    let Some(record) = Record::find(client).await? else {
        return Output.line("No import is under way.");
    };
    if record.is_finishing {
        return Output
            .line("The way back is closed. Run `kontiki import finish` again to end the move.");
    }
    let nodes = Nodes::list(client).await?;
    let list =
        |names: &[String]| if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    Output.line(&format!("Taken over: {}", list(&nodes.taken_over)))?;
    if !nodes.half_way.is_empty() {
        Output.line(&format!(
            "Half-way, so run `kontiki import node` again: {}",
            list(&nodes.half_way)
        ))?;
    }
    Output.line(&format!("Waiting for `kontiki import node`: {}", list(&nodes.waiting)))?;
    match Digests::load() {
        Ok(Some(digests)) => Output.data(&digests.describe_losses(client).await?),
        _ => {
            Output.line("As root on the first server, this also lists what going back would lose.")
        }
    }
}

pub(crate) async fn switch(arguments: SwitchArguments) -> Result<()> {
    let client = &arguments.connection.open()?.client;
    Record::find(client).await?.context(HAS_ENDED)?;
    if !arguments.force {
        let failure = "not all nodes would switch; run `kontiki import node --wait` on each, or \
                       add --force";
        steps::until(SILENCE_MAX, failure, || check_all_are_ready(client)).await?;
    }
    Record::update(client, |record| record.may_switch = true).await?;
    Output.line("The nodes that wait in `kontiki import node --wait` switch now.")
}

/// Fails if a node would stay behind on the old pod network, as after the end of its SSH session.
async fn check_all_are_ready(client: &Client) -> Result<()> {
    let mut missing = Vec::new();
    for name in Nodes::list(client).await?.waiting {
        let lease = client.find::<Lease>(LEASES, &name).await?.and_then(|lease| lease.spec);
        let is_ready = lease.is_some_and(|lease| {
            let age = lease.renew_time.map(|time| Timestamp::now().duration_since(time.0));
            lease.holder_identity.as_deref() == Some(READY_TO_SWITCH)
                && age.is_some_and(|age| age.unsigned_abs() < SILENCE_MAX)
        });
        if !is_ready {
            missing.push(name);
        }
    }
    ensure!(missing.is_empty(), "it does not wait on {}", missing.join(", "));
    Ok(())
}

pub(crate) async fn run(arguments: Arguments) -> Result<()> {
    let session = arguments.connection.open()?;
    let client = &session.client;
    Record::find(client).await?.context(HAS_ENDED)?;
    let nodes = Nodes::list(client).await?;
    let waiting = [nodes.waiting, nodes.half_way].concat();
    ensure!(
        waiting.is_empty(),
        "these nodes are not taken over: {}. Run `kontiki import node` on each, or delete the Node \
         of a machine that is gone",
        waiting.join(", ")
    );
    if !arguments.yes {
        let volumes = held_volumes(client).await?;
        let deleted = volumes.iter().filter(|volume| !is_released(volume));
        let names: Vec<&str> = deleted.map(Object::name).collect();
        if !names.is_empty() {
            Output.note(&format!(
                "These volumes will be deleted with their claims again, as before the import: {}. \
                 To keep Retain for one, first remove its annotation {RECLAIM_POLICY}.",
                some_of(&names)
            ));
        }
        Output.note("Afterwards you cannot go back.");
        kontiki_host::reset::ask_to_go_on()?;
    }
    Record::update(client, |record| record.is_finishing = true).await?;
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

async fn held_volumes(client: &Client) -> Result<Vec<PersistentVolume>> {
    let mut volumes = client.list::<PersistentVolume>(&ListOptions::default()).await?.items;
    volumes.retain(|volume| volume.annotation(RECLAIM_POLICY).is_some());
    Ok(volumes)
}

/// Whether a volume's claim is gone. The user may have deleted it because the policy read `Retain`.
fn is_released(volume: &PersistentVolume) -> bool {
    let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Released" | "Failed"))
}

async fn restore_reclaim_policies(client: &Client) -> Result<()> {
    for volume in held_volumes(client).await? {
        let mut patch = json!({"metadata": {"annotations": {RECLAIM_POLICY: null}}});
        if is_released(&volume) {
            Output.note(&format!("Kept the volume {}, whose claim is gone.", volume.name()));
        } else {
            let policy = volume.annotation(RECLAIM_POLICY).unwrap_or_default();
            patch["spec"] = json!({"persistentVolumeReclaimPolicy": policy});
        }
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
