//! The gauge of the claims that no backup covers.

use anyhow::{Result, ensure};
use kontiki_json::json;
use kontiki_tests::eventually;

use super::{
    metric, rises,
    site::{Folder, Site},
};

const UNCOVERED: &str = "kontiki_volume_backup_uncovered_claims";

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_on_other_storage_counts_until_it_opts_out() -> Result<()> {
    let folder = Folder::new()?;
    let site = Site::start(folder.server("one", &[])?).await?;
    site.claim("local", b"covered").await?;
    let volume = json!({"metadata": {"name": "other"}, "spec": {
        "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "8Mi"},
        "hostPath": {"path": "/srv/other"},
    }});
    site.create("/api/v1/persistentvolumes", &volume).await?;
    let claim = json!({"metadata": {"name": "other"}, "spec": {
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "8Mi"}},
        "storageClassName": "", "volumeName": "other",
    }});
    let claims = "/api/v1/namespaces/default/persistentvolumeclaims";
    site.create(claims, &claim).await?;
    rises(&site.server, UNCOVERED, 0.0).await?;
    let opt_out = json!({"metadata": {"annotations": {"kontiki.dev/backup": "false"}}});
    site.patch(&format!("{claims}/other"), &opt_out).await?;
    eventually(UNCOVERED, || async {
        ensure!(metric(&site.server, UNCOVERED).await? == 0.0);
        Ok(())
    })
    .await
}
