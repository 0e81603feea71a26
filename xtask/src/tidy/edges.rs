//! Allowed dependencies between crates, from their manifests.

use std::path::Path;

use super::SourceFile;

/// Each row has a directory, and the directories from which its crates may import, as in
/// `docs/dev/architecture.md`. The last row that matches a crate applies.
#[rustfmt::skip]
const ALLOWED: &[(&str, &str)] = &[
    ("apiserver",                "apiserver raft lib/api lib/base lib/cel lib/dns-settings lib/features lib/json link/tunnel"),
    ("apiserver/access",         "apiserver/webhook lib/api lib/base lib/cel lib/client lib/files lib/json lib/routing"),
    ("apiserver/admission",      "apiserver/webhook lib"),
    ("apiserver/grpc",           "lib"),
    ("apiserver/resources",      "apiserver/structural lib/api lib/base lib/cel lib/features lib/json"),
    ("apiserver/statemetrics",   "lib"),
    ("apiserver/structural",     "lib/api lib/cel lib/json"),
    ("apiserver/webhook",        "lib"),
    ("bench",                    "chaos lib link tests"),
    ("chaos",                    "chaos lib link tests"),
    ("cli",                      "apiserver controllers kubelet lib link netproxy ops raft scheduler ui"),
    ("controllers",              "lib link"),
    ("controllers/volumes",      "apiserver kubelet/images lib link ops/command raft"),
    ("kubelet",                  "kubelet lib link"),
    ("lib",                      "lib"),
    ("lib/api",                  "lib/json"),
    ("lib/base",                 ""),
    ("lib/cel",                  "lib/api lib/json"),
    ("lib/repository",           "lib link/transfer"),
    ("link",                     "lib link"),
    ("link/announcements",       "lib link/tunnel netproxy ops/routes raft"),
    ("link/confirmation/server", "apiserver lib link raft"),
    ("link/feed/server",         "apiserver lib link netproxy ops/routes raft"),
    ("link/heartbeat/server",    "lib link raft"),
    ("netproxy",                 "lib link netproxy/netlink"),
    ("ops",                      "apiserver controllers kubelet lib link netproxy ops raft scheduler"),
    ("ops/command",              "lib"),
    ("ops/ctl",                  "lib link/replication link/transfer ops/command"),
    ("raft",                     "lib/base"),
    ("scheduler",                "lib link/replication"),
    ("tests",                    "lib link tests"),
    ("tests/csi-driver",         "kubelet/plugins"),
    ("tests/gpu-driver",         "kubelet/plugins lib"),
    ("tests/kit",                ""),
    ("tests/upstream",           "apiserver/resources bench lib tests"),
    ("ui",                       ""),
    ("xtask",                    ""),
];

/// The server-side crates under `link`. They depend on the store or the API server, so only `cli`
/// and `ops` may import them.
const SERVER_HALVES: &str =
    "link/announcements link/confirmation/server link/feed/server link/heartbeat/server";

/// The additional directories from which the tests of every crate may import.
const FOR_TESTS: &str = "tests xtask/workspace-hack";

/// Dependencies that the table does not allow.
pub(super) fn forbidden(tree: &[SourceFile]) -> Vec<String> {
    let crates: Vec<(&str, &str)> = tree
        .iter()
        .filter_map(|file| Some((file.path.strip_suffix("/Cargo.toml")?, file.text.as_str())))
        .collect();
    let mut violations = Vec::new();
    for (directory, manifest) in &crates {
        let Some((_, allowed)) = ALLOWED.iter().rfind(|(parent, _)| is_below(directory, parent))
        else {
            violations.push(format!("{directory} is not in the table of crates"));
            continue;
        };
        for (name, is_for_tests) in dependencies(manifest) {
            let declaration = format!("[package]\nname = \"{name}\"");
            let found = crates.iter().find(|(_, manifest)| manifest.contains(&declaration));
            let target = found.map_or(name, |(target, _)| target);
            // A crate may depend on itself, to enable a feature in its tests.
            let is_test_support = target == *directory || is_below(target, FOR_TESTS);
            let is_reserved = is_below(target, SERVER_HALVES) && !is_below(directory, "cli ops");
            let is_allowed = is_below(target, allowed) && !is_reserved;
            if !(is_allowed || is_for_tests && is_test_support) {
                violations.push(format!("{directory} -> {target}: forbidden edge"));
            }
        }
    }
    violations
}

fn is_below(directory: &str, parents: &str) -> bool {
    parents.split_whitespace().any(|parent| Path::new(directory).starts_with(parent))
}

/// Returns the workspace's crates that a manifest depends on, and whether only its tests do.
fn dependencies(manifest: &str) -> impl Iterator<Item = (&str, bool)> {
    manifest.split("\n[").flat_map(|table| {
        let lines = table.lines().filter(|line| line.starts_with("kontiki-"));
        let names = lines.filter_map(|line| line.split(['.', ' ', '=']).next());
        names.map(|name| (name, table.starts_with("dev-dependencies]")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(directory: &str, tables: &str) -> SourceFile {
        let name = directory.rsplit('/').next().unwrap();
        SourceFile {
            path: format!("{directory}/Cargo.toml"),
            text: format!("[package]\nname = \"kontiki-{name}\"\n{tables}"),
        }
    }

    #[test]
    fn forbidden_dependencies_are_reported() {
        let tree = [
            manifest("apiserver", "[dependencies]\nkontiki-api = { workspace = true }\n"),
            manifest("lib/api", "[dev-dependencies]\nkontiki-lab.workspace = true\n"),
            manifest("lib/base", "[dependencies]\nkontiki-api.workspace = true\n"),
            manifest("raft", "[dependencies]\nkontiki-lab.workspace = true\n"),
            manifest("scheduler", "[dependencies]\nkontiki-apiserver.workspace = true\n"),
            manifest("tests/lab", ""),
            manifest("toys", ""),
        ];
        assert_eq!(
            forbidden(&tree),
            [
                "lib/base -> lib/api: forbidden edge",
                "raft -> tests/lab: forbidden edge",
                "scheduler -> apiserver: forbidden edge",
                "toys is not in the table of crates"
            ]
        );
    }
}
