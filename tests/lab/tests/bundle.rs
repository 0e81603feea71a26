//! Binaries that carry a node's programs: upgrades, rollbacks, and the change from the host's
//! programs. These tests download Debian's packages, so only `cargo xtask ci --full` runs them.

mod stage;

use std::{fs, path::PathBuf};

use anyhow::{Context, Result, ensure};
use kontiki_lab::cluster::product;

use self::stage::{NODES, Stage};

const BUNDLED: &str = "/var/lib/kontiki/programs/current/bin/containerd";
const INSTALLED: &str = "/usr/bin/containerd";
/// A script that hides the machine's container programs and their libraries from a lab host.
const HIDE: &str = "for file in /usr/bin/containerd* /usr/bin/ctr /usr/lib/cni/* \
    /usr/sbin/runc /usr/sbin/nft /usr/sbin/mke2fs /usr/sbin/e2fsck /usr/sbin/losetup \
    /usr/lib/*/libnftables.so.1 /usr/lib/*/libext2fs.so.2
do mount --bind /dev/null $file; done";
/// A script that prints the version of runc on the oldest shim's `PATH`.
const RUNC_OF_SHIM: &str =
    "env $(grep -z ^PATH= /proc/$(pgrep -o containerd-shim)/environ) runc --version | head -1";
const EXEC: &str = "kontiki kubectl exec data -- /bin/demo-web touch /data/file";

/// Returns a copy of the release's binary that `KONTIKI_BUNDLED_BIN` names, with its programs as they
/// are. The default is the product, bundled anew.
fn with_pinned_programs(stage: &Stage) -> Result<PathBuf> {
    let Some(release) = std::env::var_os("KONTIKI_BUNDLED_BIN") else {
        return stage.bundled("new", &[]);
    };
    // Hosts get hard links, so the file has to be on the lab's file system.
    let path = stage.cluster.lab().directory().join("new");
    fs::copy(&release, &path).with_context(|| {
        format!("KONTIKI_BUNDLED_BIN names {}, which cannot be copied", release.display())
    })?;
    Ok(path)
}

#[test]
fn upgrade_and_rollback_replace_the_programs_under_running_pods() -> Result<()> {
    Stage::run(|stage| {
        stage.install(&stage.bundled("old", &["runc=/usr/sbin/runc"])?)?;
        stage.shell("w1", HIDE)?;
        stage.form(&[])?;
        let mut pods = stage.pods()?;
        let old_runc = stage.shell("w1", RUNC_OF_SHIM)?;
        stage.install(&with_pinned_programs(stage)?)?;
        for (flags, is_old) in [(&[][..], false), (&["--rollback"], true)] {
            stage.upgrade(flags)?;
            for name in NODES {
                stage.expect_containerd(name, BUNDLED)?;
                assert_eq!(stage.shell(name, RUNC_OF_SHIM)? == old_runc, is_old);
            }
            stage.wait("exec works", || stage.shell("s1", EXEC))?;
            assert_eq!(stage.pods()?, pods);
            pods = stage.replace_pods()?;
        }
        assert_eq!(stage.shell("w1", "kontiki ctr tasks list | grep -c RUNNING")?, "4");
        assert!(!stage.shell("w1", "kontiki doctor --only host || true")?.contains("programs"));

        stage.stop("w1")?;
        stage.shell("w1", "kontiki reset --yes --delete-local-volumes")?;
        assert_eq!(stage.shell("w1", "ls /var/lib/kontiki; ! pgrep 'containerd|demo-web'")?, "");
        Ok(())
    })
}

/// `KONTIKI_OLD_BIN` names the binary of release 0.2.0. The default is the product without programs.
#[test]
fn a_node_keeps_the_containerd_of_its_pods_until_a_reboot() -> Result<()> {
    Stage::run(|stage| {
        let old = std::env::var_os("KONTIKI_OLD_BIN").map_or_else(product, |old| Ok(old.into()))?;
        stage.install(&stage.stripped("old", &old)?)?;
        stage.form(&["--cluster-version=4"])?;
        let mut pods = stage.pods()?;
        stage.install(&with_pinned_programs(stage)?)?;
        for flags in [&[][..], &["--rollback"], &[]] {
            stage.upgrade(flags)?;
            assert_eq!(stage.pods()?, pods);
            pods = stage.replace_pods()?;
            NODES.iter().try_for_each(|name| stage.expect_containerd(name, INSTALLED))?;
        }

        stage.stop("s1")?;
        stage.start("s1", &[])?;
        let mark = stage.cluster.data("w1")?.join("kubelet/format-2");
        stage.wait("there is no way back", || mark.exists())?;
        for (flags, before, after) in
            [(&[][..], INSTALLED, BUNDLED), (&["--prefer-host-programs"], BUNDLED, INSTALLED)]
        {
            stage.stop("w1")?;
            stage.start("w1", flags)?;
            stage.wait("exec works", || stage.shell("s1", EXEC))?;
            assert_eq!(stage.pods()?, pods);
            stage.replace_pods()?;
            stage.expect_containerd("w1", before)?;
            stage.reboot("w1", flags)?;
            stage.expect_containerd("w1", after)?;
            pods = stage.pods()?;
        }
        Ok(())
    })
}

#[test]
fn a_disk_that_cannot_take_the_programs_is_named_with_the_remedy() -> Result<()> {
    Stage::run(|stage| {
        stage.install(&with_pinned_programs(stage)?)?;
        for (options, remedy) in [("noexec", "mounted with noexec"), ("size=20m", "MB on its disk")]
        {
            stage.shell("s1", &format!("mount -t tmpfs -o {options} tmpfs /var/lib/kontiki"))?;
            let said = stage.shell("s1", "! timeout 60 kontiki server 2>&1")?;
            ensure!(said.contains(remedy), "{said}");
            assert_eq!(stage.shell("s1", "ls /var/lib/kontiki/programs")?, "");
        }
        let other_user = "cp ~/kontiki /var/lib/kontiki/kubectl; HOME=/nonexistent \
                          setpriv --reuid=65534 /var/lib/kontiki/kubectl version --client";
        assert!(stage.shell("w1", other_user)?.starts_with("Client Version: v1."));
        Ok(())
    })
}
