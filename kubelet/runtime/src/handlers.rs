//! The runtime handlers of the private containerd, which RuntimeClasses name.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use crate::{programs, toml::quoted};

/// Programs by the name of their handler: a shim of containerd, or one with the command line of runc.
pub type Handlers = BTreeMap<String, PathBuf>;

/// Handlers that exist as soon as their program is installed.
const WELL_KNOWN: &[(&str, &str)] = &[
    ("crun", "crun"),
    ("kata", "containerd-shim-kata-v2"),
    ("nvidia", "nvidia-container-runtime"),
    ("runsc", "containerd-shim-runsc-v1"),
    ("spin", "containerd-shim-spin-v2"),
    ("wasmedge", "containerd-shim-wasmedge-v1"),
    ("wasmtime", "containerd-shim-wasmtime-v1"),
    ("youki", "youki"),
];

/// Reads `NAME=PROGRAM`.
pub fn parse(text: &str) -> Result<(String, PathBuf), String> {
    let (name, program) =
        text.split_once('=').ok_or_else(|| format!("{text:?} is not NAME=PROGRAM"))?;
    let is_valid = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if name.is_empty() || !name.chars().all(is_valid) {
        return Err(format!("the name {name:?} must be lower-case letters, digits and '-'"));
    }
    if name == "runc" {
        return Err("runc is the default handler; choose another name".to_owned());
    }
    let found = programs::find(Path::new(program));
    Ok((name.to_owned(), found.ok_or_else(|| format!("{program:?} is no executable file"))?))
}

/// The configured handlers, and the well-known ones that are installed.
pub(crate) fn with_installed(configured: &Handlers) -> Handlers {
    let installed = WELL_KNOWN.iter().filter_map(|(name, program)| {
        Some(((*name).to_owned(), programs::find(Path::new(program))?))
    });
    installed.chain(configured.clone()).collect()
}

/// A handler's part of `config.toml`.
pub(crate) fn render(name: &str, program: &Path, state: &Path) -> String {
    let table = format!(r#"plugins."io.containerd.grpc.v1.cri".containerd.runtimes.{name}"#);
    let file = program.file_name().unwrap_or_default().to_string_lossy();
    let path = quoted(program.display());
    if file.starts_with("containerd-shim-") {
        // The devices of the node would undo the isolation of a virtual machine.
        return format!(
            "[{table}]\n  runtime_type = {path}\n  privileged_without_host_devices = true\n"
        );
    }
    format!(
        "[{table}]\n  runtime_type = \"io.containerd.runc.v2\"\n  [{table}.options]\n    \
         BinaryName = {path}\n    Root = {}\n",
        quoted(state.join("handlers").join(name).display())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_handlers_are_refused() {
        assert_eq!(parse("a-1=/bin/sh"), Ok(("a-1".to_owned(), "/bin/sh".into())));
        for (text, expected) in [
            ("crun", "is not NAME=PROGRAM"),
            ("a.b=sh", "must be lower-case"),
            ("runc=sh", "default handler"),
            ("a=/etc/passwd", "is no executable file"),
        ] {
            assert!(parse(text).unwrap_err().contains(expected), "{text}");
        }
    }
}
