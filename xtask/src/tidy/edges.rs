//! Allowed dependencies between crates, from their manifests.

use super::SourceFile;

/// The workspace's crates and their allowed dependencies, as in `docs/ARCHITECTURE.md`.
const ALLOWED: &[(&str, &[&str])] = &[
    ("lib/api", &["json"]),
    ("apiserver", &["access", "api", "base", "cel", "json", "raft", "resources", "structural"]),
    ("apiserver/access", &["api", "base", "json"]),
    ("apiserver/resources", &["api", "cel", "json", "structural"]),
    ("apiserver/structural", &["api", "cel", "json"]),
    ("lib/base", &[]),
    ("bench", &["api", "base", "chaos", "client", "json"]),
    ("lib/cel", &["api", "json"]),
    ("chaos", &["api", "base", "client", "csi-driver", "gpu-driver", "json", "raft"]),
    ("chaos/csi-driver", &["plugins"]),
    ("chaos/gpu-driver", &["api", "client", "json", "plugins"]),
    ("chaos/suite", &["api", "base", "chaos", "client", "json"]),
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
            "json",
            "kubelet",
            "netproxy",
            "raft",
            "scheduler",
            "statemetrics",
            "ui",
        ],
    ),
    ("lib/client", &["api", "base", "json"]),
    ("controllers", &["api", "base", "client", "json"]),
    ("apiserver/grpc", &["api", "base", "client", "json"]),
    ("lib/json", &[]),
    ("kubelet", &["api", "base", "client", "csi-driver", "gpu-driver", "json", "plugins"]),
    ("kubelet/plugins", &[]),
    ("netproxy", &["api", "base", "client", "json"]),
    ("netproxy/ingress", &["api", "base", "client", "json"]),
    ("raft", &["base"]),
    ("raft/histogram", &[]),
    ("scheduler", &["api", "base", "cel", "client", "json"]),
    ("apiserver/statemetrics", &["api", "base", "client", "json"]),
    ("tests", &["api", "base", "client", "json", "upstream"]),
    ("tests/kit", &[]),
    ("tests/upstream", &["base", "bench", "chaos", "client", "json", "resources"]),
    ("ui", &[]),
    ("xtask", &[]),
    ("xtask/workspace-hack", &[]),
];

/// What the tests of every crate may depend on.
const FOR_TESTS: &[&str] = &["testkit", "workspace-hack"];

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
        let is_forbidden =
            |name: &&str| *name != folder && !allowed.contains(name) && !FOR_TESTS.contains(name);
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
            manifest(
                "lib/client/Cargo.toml",
                "[dependencies]\nkontiki-api = { workspace = true }\n",
            ),
            manifest("toys/Cargo.toml", ""),
        ];
        assert_eq!(
            forbidden(&tree),
            ["scheduler -> apiserver: forbidden edge", "toys is not in the table of crates"]
        );
    }
}
