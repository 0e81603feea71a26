//! Builds the OCI image: a single layer with the binary and a minimal userland.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;
use walkdir::WalkDir;

use super::{
    bundle::{self, Package, sha256},
    licences, tarball,
};
use crate::{
    environment::{Environment, capture},
    package::{
        Effort,
        tree::{BINARY, COPYRIGHT, Tree, packaging, write, write_script},
    },
};

/// The image's packages, including the libraries of `mount`. As process 1, tini reaps containerd's
/// shims.
pub(super) const PACKAGES: [&str; 13] = [
    "busybox",
    "ca-certificates",
    "libblkid1",
    "libc6",
    "libgcc-s1",
    "libmount1",
    "libpcre2-8-0",
    "libselinux1",
    "libsmartcols1",
    "mount",
    "netbase",
    "tini",
    LIBSTDCXX,
];
/// Only a binary that plain cargo has built needs this.
const LIBSTDCXX: &str = "libstdc++6";
/// The BusyBox applets for the entry point, for the node, and for debugging.
const APPLETS: &str =
    "cat df env grep ip ls mkdir modprobe nsenter ps rm sh sleep tail tar tr wget";
const UNUSED: [&str; 4] = ["doc", "lintian", "locale", "man"];
const ENTRYPOINT: &str = "usr/bin/kontiki-entrypoint";
const MEDIA_TYPE: &str = "application/vnd.oci.image";

/// Returns the image, and the packages of its system.
pub(super) fn build(
    environment: &Environment,
    tree: &Tree,
    output: &Path,
    effort: Effort,
) -> Result<(PathBuf, Vec<Package>)> {
    let root = tree.scratch.join("image-root");
    let layout = tree.scratch.join("image");
    let packages = add_system(tree, &root)?;
    for file in [BINARY, COPYRIGHT] {
        fs::hard_link(tree.root.join(file), root.join(file))?;
    }
    for name in ["crictl", "ctr", "kubectl"] {
        symlink("kontiki", root.join("usr/bin").join(name))?;
    }
    write_script(&root.join(ENTRYPOINT), &packaging(environment, "entrypoint.sh")?)?;
    let layer = tree.scratch.join("layer.tar");
    tarball::pack(tree, &root, &["."], &layer)?;
    write_layout(tree, &layout, &layer, effort)?;
    let image = output.join(format!("kontiki-{}-linux-{}.oci.tar", tree.version, tree.arch.name()));
    tarball::pack(tree, &layout, &["oci-layout", "index.json", "manifest.json", "blobs"], &image)?;
    Ok((image, packages))
}

fn add_system(tree: &Tree, root: &Path) -> Result<Vec<Package>> {
    for directory in
        ["etc/kontiki", "root", "run", "tmp", "usr/lib64", "var/lib/kontiki", "var/log"]
    {
        fs::create_dir_all(root.join(directory))?;
    }
    fs::set_permissions(root.join("tmp"), Permissions::from_mode(0o1777))?;
    let needs_libstdcxx = tree.needs_libstdcxx()?;
    let mut names = Vec::from(PACKAGES);
    names.retain(|name| *name != LIBSTDCXX || needs_libstdcxx);
    let packages = bundle::unpack_debian(tree.arch, &names, root)?;
    let gconv = root.join(format!("usr/lib/{}-linux-gnu/gconv", tree.arch.machine()));
    let unused = UNUSED.map(|name| root.join("usr/share").join(name));
    capture(Command::new("rm").arg("-rf").arg(gconv).args(unused))?;
    write(&root.join(COPYRIGHT).with_extension("image"), &licences(&packages))?;
    for directory in ["bin", "lib", "lib64", "sbin"] {
        symlink(format!("usr/{directory}"), root.join(directory))?;
    }
    symlink("../run", root.join("var/run"))?;
    for applet in APPLETS.split(' ') {
        symlink("busybox", root.join("usr/bin").join(applet))?;
    }
    write(&root.join("etc/passwd"), "root:x:0:0:root:/root:/bin/sh\n")?;
    write(&root.join("etc/group"), "root:x:0:\n")?;
    write(&root.join("etc/hosts"), "127.0.0.1 localhost\n::1 localhost\n")?;
    write(&root.join("etc/resolv.conf"), "")?;
    let release = format!("ID=kontiki\nPRETTY_NAME=\"Kontiki {}\"\n", tree.version);
    write(&root.join("etc/os-release"), &release)?;
    // The CA bundle is built here, because the install script of `ca-certificates` does not run.
    let mut certificates = String::new();
    let mozilla = WalkDir::new(root.join("usr/share/ca-certificates/mozilla"));
    for entry in mozilla.min_depth(1).sort_by_file_name() {
        certificates.push_str(&fs::read_to_string(entry?.path())?);
    }
    write(&root.join("etc/ssl/certs/ca-certificates.crt"), &certificates)?;
    Ok(packages)
}

fn write_layout(tree: &Tree, layout: &Path, layer: &Path, effort: Effort) -> Result<()> {
    let arch = tree.arch.name();
    let version = &tree.version;
    let diff_id = sha256(layer)?;
    let name = format!("localhost/kontiki:{version}");
    fs::create_dir_all(layout.join("blobs/sha256"))?;
    let layer = match effort {
        Effort::Quick => Blob::add(layout, "layer.v1.tar", layer)?,
        Effort::Best => Blob::add(layout, "layer.v1.tar+gzip", &tarball::compress(layer, effort)?)?,
    };
    let add_json = |kind: &str, text: &str| {
        write(&layout.join(kind), text)?;
        Blob::add(layout, &format!("{kind}.v1+json"), &layout.join(kind))
    };
    let platform = format!(r#""architecture": "{arch}", "os": "linux""#);
    // The data directory is a volume, because containerd's overlayfs layers cannot be stored on the
    // container's own overlayfs.
    let config = format!(
        r#"{{{platform}, "rootfs": {{"type": "layers", "diff_ids": ["sha256:{diff_id}"]}}, "config": {{
        "Entrypoint": ["/usr/bin/tini", "-s", "--", "/{ENTRYPOINT}"], "Cmd": ["server"],
        "Env": ["PATH=/usr/sbin:/usr/bin"], "ExposedPorts": {{"6443/tcp": {{}}}},
        "Volumes": {{"/var/lib/kontiki": {{}}, "/var/log": {{}}}}}}}}"#
    );
    let config = add_json("config", &config)?;
    let manifest = format!(
        r#"{{"schemaVersion": 2, "mediaType": "{MEDIA_TYPE}.manifest.v1+json",
        "config": {{{}}}, "layers": [{{{}}}]}}"#,
        config.descriptor, layer.descriptor
    );
    let manifest = add_json("manifest", &manifest)?.descriptor;
    let index = format!(
        r#"{{"schemaVersion": 2, "manifests": [{{{manifest}, "platform": {{{platform}}}, "annotations": {{
        "io.containerd.image.name": "{name}", "org.opencontainers.image.ref.name": "{version}"}}}}]}}"#
    );
    write(&layout.join("index.json"), &index)?;
    write(&layout.join("oci-layout"), r#"{"imageLayoutVersion": "1.0.0"}"#)?;
    // `docker load` reads the following manifest instead of the index.
    let config = config.path;
    let layer = layer.path;
    let docker =
        format!(r#"[{{"Config": "{config}", "RepoTags": ["{name}"], "Layers": ["{layer}"]}}]"#);
    write(&layout.join("manifest.json"), &docker)
}

struct Blob {
    /// The blob's path, relative to the layout.
    path: String,
    /// The blob's OCI descriptor, as JSON fields without the enclosing braces.
    descriptor: String,
}

impl Blob {
    /// Moves a file into the layout.
    fn add(layout: &Path, kind: &str, file: &Path) -> Result<Blob> {
        let digest = sha256(file)?;
        let size = fs::metadata(file)?.len();
        let path = format!("blobs/sha256/{digest}");
        fs::rename(file, layout.join(&path))?;
        let descriptor = format!(
            r#""mediaType": "{MEDIA_TYPE}.{kind}", "digest": "sha256:{digest}", "size": {size}"#
        );
        Ok(Blob { path, descriptor })
    }
}
