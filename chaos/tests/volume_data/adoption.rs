//! `volume adopt`.

use anyhow::{Result, ensure};
use kontiki_chaos::volume_data::{Database, Stage};

use super::only_image_remains;

const FOLDERS: &str = "/var/lib/local-path";
/// A claim as local-path binds it. The database has several times the size that it requests.
const OBJECTS: &str = "
{apiVersion: v1, kind: Namespace, metadata: {name: @NAME@}}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: @VOLUME@
  annotations: {pv.kubernetes.io/provisioned-by: rancher.io/local-path}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 8Mi}
  storageClassName: local-path
  persistentVolumeReclaimPolicy: Delete
  @KIND@: {path: @FOLDER@}
  nodeAffinity:
    required:
      nodeSelectorTerms:
      - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [w1]}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data-db-0, namespace: @NAME@}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 8Mi}}
  storageClassName: local-path
  volumeName: @VOLUME@
";
const RECORD: &str =
    "{apiVersion: v1, kind: ConfigMap, metadata: {name: kontiki-import, namespace: kube-system}}";

/// Creates a database in a folder of `w1`. `kind` is `local` or `hostPath`.
pub(super) fn database_in_folder<'a>(
    stage: &'a Stage,
    namespace: &'a str,
    kind: &str,
    mebibytes: u64,
) -> Result<Database<'a>> {
    claim_in_folder(stage, namespace, kind)?;
    Database::create(stage, namespace, mebibytes)
}

/// Returns a name of the form that provisioners give.
fn volume_of(namespace: &str) -> String {
    namespace.bytes().fold("pvc-".to_owned(), |name, byte| format!("{name}{byte:x}"))
}

fn claim_in_folder(stage: &Stage, namespace: &str, kind: &str) -> Result<()> {
    let folder = format!("{FOLDERS}/{namespace}");
    stage.host("w1")?.run(&["mkdir", "-p", "-m", "777", &folder])?;
    let objects = OBJECTS.replace("@NAME@", namespace).replace("@KIND@", kind);
    let objects = objects.replace("@VOLUME@", &volume_of(namespace));
    stage.cluster.apply(&objects.replace("@FOLDER@", &folder))?;
    Ok(())
}

/// Creates such a database, and adopts its folder while the client writes.
pub(super) fn adopted_database(stage: &Stage) -> Result<Database<'_>> {
    const ADOPT: &str = "volume adopt data-db-0 -n shop";
    claim_in_folder(stage, "shop", "hostPath")?;
    let is_bound = || {
        let claim = stage.get("pvc data-db-0 -n shop");
        claim.is_ok_and(|claim| claim["status"]["phase"] == "Bound")
    };
    stage.until("the claim is bound", is_bound)?;
    stage.refuses(ADOPT, "is empty")?;
    let database = Database::create(stage, "shop", 1)?;
    let folder = format!("{FOLDERS}/shop");
    let pod = || anyhow::Ok(database.get("pod db-0")?["metadata"]["uid"].take());
    let first_pod = pod()?;

    stage.cluster.apply(RECORD)?;
    stage.refuses(ADOPT, "kontiki import finish")?;
    stage.kontiki("delete configmap kontiki-import -n kube-system")?;
    stage.with_full_disk("w1", || stage.refuses(ADOPT, "not enough space"))?;
    let refused = stage.get(&format!("pv {}", volume_of("shop")))?;
    ensure!(refused["spec"]["hostPath"]["path"] == folder.as_str(), "{refused}");
    ensure!(pod()? == first_pod, "a refusal has restarted the pod");

    let (printed, _) = database.under_writes(|| stage.kontiki(ADOPT))?;
    ensure!(printed.contains(&format!("{folder} on node w1")), "{printed}");
    ensure!(printed.contains("MiB from"), "{printed}");
    database.verify(database.acknowledged())?;
    database.shell("touch /data/adopted")?;
    let is_untouched = "test -s $0/postgres/PG_VERSION -a ! -e $0/adopted";
    stage.host("w1")?.run(&["sh", "-c", is_untouched, &folder])?;
    let second_pod = pod()?;
    stage.kontiki(ADOPT)?;
    ensure!(pod()? == second_pod, "a second run has restarted the pod");
    only_image_remains(&database)?;
    Ok(database)
}
