//! Allowed dependencies between crates, from their manifests.

use super::SourceFile;

/// The workspace's crates and their allowed dependencies, as in `docs/ARCHITECTURE.md`.
const ALLOWED: &[(&str, &[&str])] = &[
    ("api", &[]),
    ("apiserver", &["access", "api", "base", "cel", "raft", "resources", "structural"]),
    ("apiserver/access", &["api", "base"]),
    ("apiserver/resources", &["api", "cel", "structural"]),
    ("apiserver/structural", &["api", "cel"]),
    ("base", &[]),
    ("bench", &["api", "base", "chaos", "client"]),
    ("cel", &["api"]),
    ("chaos", &["api", "base", "client", "csi-driver", "gpu-driver", "raft"]),
    ("chaos/csi-driver", &["plugins"]),
    ("chaos/gpu-driver", &["api", "client", "plugins"]),
    ("chaos/suite", &["api", "base", "chaos", "client"]),
    (
        "cli",
        &[
            "access",
            "api",
            "apiserver",
            "base",
            "client",
            "controllers",
            "grpc",
            "ingress",
            "kubelet",
            "netproxy",
            "raft",
            "scheduler",
            "statemetrics",
            "ui",
        ],
    ),
    ("client", &["api", "base"]),
    ("controllers", &["api", "base", "client"]),
    ("grpc", &["api", "base", "client"]),
    ("kubelet", &["api", "base", "client", "csi-driver", "gpu-driver", "plugins"]),
    ("kubelet/plugins", &[]),
    ("netproxy", &["api", "base", "client"]),
    ("netproxy/ingress", &["api", "base", "client"]),
    ("raft", &["base"]),
    ("raft/histogram", &[]),
    ("scheduler", &["api", "base", "cel", "client"]),
    ("statemetrics", &["api", "base", "client"]),
    ("tests", &["api", "base", "client"]),
    ("ui", &[]),
    ("xtask", &[]),
];

/// Dependencies that the table does not allow.
pub(super) fn forbidden(tree: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for file in tree {
        let Some(folder) = file.path.strip_suffix("/Cargo.toml") else { continue };
        let Some((_, allowed)) = ALLOWED.iter().find(|(name, _)| *name == folder) else {
            violations.push(format!("{folder} is not in the table of crates"));
            continue;
        };
        // A crate may depend on itself, to enable a feature in its tests.
        let is_forbidden = |name: &&str| *name != folder && !allowed.contains(name);
        for dependency in dependencies(&file.text).filter(is_forbidden) {
            violations.push(format!("{folder} -> {dependency}: forbidden edge"));
        }
    }
    violations
}

/// Crates of the workspace that a manifest depends on, for its code or its tests.
fn dependencies(manifest: &str) -> impl Iterator<Item = &str> {
    manifest.lines().filter_map(|line| {
        let rest = line.strip_prefix("kontiki-")?;
        rest.split(['.', ' ', '=']).next()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(path: &str, text: &str) -> SourceFile {
        SourceFile { path: path.to_owned(), text: text.to_owned() }
    }

    #[test]
    fn forbidden_dependencies_are_reported() {
        let tree = [
            manifest(
                "scheduler/Cargo.toml",
                "[dependencies]\nkontiki-apiserver.workspace = true\n",
            ),
            manifest("client/Cargo.toml", "[dependencies]\nkontiki-api = { workspace = true }\n"),
            manifest("toys/Cargo.toml", ""),
        ];
        assert_eq!(
            forbidden(&tree),
            ["scheduler -> apiserver: forbidden edge", "toys is not in the table of crates"]
        );
    }
}
