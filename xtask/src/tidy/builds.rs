//! Checks that all debug builds use the same dependency features, and that no test file is left
//! undeclared.

use std::collections::BTreeSet;

use super::SourceFile;

pub(super) const HACK: &str = "xtask/workspace-hack/Cargo.toml";

/// Returns the dependencies and features that the workspace hack lacks, and crates that do not
/// depend on it.
pub(super) fn not_unified(tree: &[SourceFile]) -> Vec<String> {
    let hack = tree.iter().find(|file| file.path == HACK);
    let unified = hack.map(|file| foreign_features(&file.text)).unwrap_or_default();
    let mut violations = Vec::new();
    for file in tree.iter().filter(|file| file.path.ends_with("/Cargo.toml") && file.path != HACK) {
        for missing in foreign_features(&file.text).difference(&unified) {
            violations.push(format!("{} uses {missing}; add it to {HACK}", file.path));
        }
        let for_tests = file.text.split("\n[").find(|table| table.starts_with("dev-dependencies]"));
        let has_hack = for_tests.is_some_and(|table| table.contains("\nkontiki-workspace-hack"));
        if !has_hack {
            violations
                .push(format!("{} lacks the dev-dependency kontiki-workspace-hack", file.path));
        }
    }
    violations
}

/// Returns `crate` and `crate/feature` entries for a manifest's third-party dependencies.
fn foreign_features(manifest: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut table = "";
    for line in manifest.lines() {
        if line.starts_with('[') {
            table = line;
            continue;
        }
        let name = line.split(['.', ' ']).next().unwrap_or_default();
        let is_foreign = !name.is_empty() && name != "#" && !name.starts_with("kontiki-");
        if !table.ends_with("dependencies]") || !is_foreign {
            continue;
        }
        // Cargo unifies the features of build scripts apart from the others.
        let side = if table == "[build-dependencies]" { " at build time" } else { "" };
        found.insert(format!("{name}{side}"));
        let features = line.split_once("features = [").map_or("", |(_, features)| features);
        let features = features.split('"').skip(1).step_by(2);
        found.extend(features.map(|feature| format!("{name}/{feature}{side}")));
    }
    found
}

/// Returns the files next to a `tests/main.rs` that it does not declare: their tests would never
/// run.
pub(super) fn undeclared_tests(tree: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for main in tree.iter().filter(|file| file.path.ends_with("/tests/main.rs")) {
        let directory = main.path.trim_end_matches("main.rs");
        let names =
            tree.iter().filter_map(|file| file.path.strip_prefix(directory)?.strip_suffix(".rs"));
        for name in names.filter(|name| !name.contains('/') && *name != "main") {
            if !main.text.contains(&format!("\nmod {name};")) {
                violations.push(format!("{} lacks `mod {name};`", main.path));
            }
        }
    }
    violations
}

/// Returns a violation if `Cargo.lock` has an unused patch. Cargo merely warns when a `[patch]` no
/// longer applies because its crate has moved to another version.
pub(super) fn unused_patches(tree: &[SourceFile]) -> Vec<String> {
    tree.iter()
        .filter(|file| file.path == "Cargo.lock" && file.text.contains("[[patch.unused]]"))
        .map(|_| "Cargo.lock has an unused patch; give it the version that is in use".to_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> SourceFile {
        SourceFile { path: path.to_owned(), text: text.to_owned() }
    }

    #[test]
    fn what_the_hack_lacks_is_reported() {
        let manifest = "[lints]\nworkspace = true\n\n[dependencies]\nkontiki-api.workspace = true\n\
                        tokio = { workspace = true, features = [\"net\", \"rt\"] }\n\n\
                        [build-dependencies]\ntokio.workspace = true\n";
        let tree = [
            file(HACK, "[dependencies]\ntokio = { workspace = true, features = [\"rt\"] }\n"),
            file("a/Cargo.toml", manifest),
            file("b/Cargo.toml", "\n[dev-dependencies]\nkontiki-workspace-hack.workspace = true\n"),
        ];
        let expected = [
            format!("a/Cargo.toml uses tokio at build time; add it to {HACK}"),
            format!("a/Cargo.toml uses tokio/net; add it to {HACK}"),
            "a/Cargo.toml lacks the dev-dependency kontiki-workspace-hack".to_owned(),
        ];
        assert_eq!(not_unified(&tree), expected);
    }

    #[test]
    fn a_file_of_tests_has_to_be_declared() {
        let tree = [
            file("a/tests/main.rs", "//! Tests.\n\nmod dns;\n"),
            file("a/tests/dns.rs", ""),
            file("a/tests/dns/zones.rs", ""),
            file("a/tests/new.rs", ""),
        ];
        assert_eq!(undeclared_tests(&tree), ["a/tests/main.rs lacks `mod new;`"]);
    }
}
