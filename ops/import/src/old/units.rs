//! Reads the command line and the variables of a service from systemd's files. The running process
//! would not do: a command is run again after it has stopped the service, and k3s overwrites its
//! command line.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::Result;

use super::{at, kubelet_folder};
use crate::systemd::{UNITS, Unit};

/// The folders of units. A file in an earlier one hides that of the same name in a later one.
const FOLDERS: [&str; 5] = [
    UNITS,
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

pub(super) struct Service {
    /// The words of `ExecStart` from the first flag on, with their variables expanded.
    pub(super) flags: Vec<String>,
    pub(super) variables: BTreeMap<String, String>,
}

/// Reads a unit with its drop-ins. Returns `None` if there is no such unit.
pub(super) fn read(root: &Path, unit: Unit) -> Result<Option<Service>> {
    let candidates = FOLDERS.map(|folder| at(root, folder).join(format!("{}.service", unit.0)));
    let Some(main) = candidates.iter().find(|path| path.is_file()) else { return Ok(None) };
    let mut drop_ins = BTreeMap::new();
    for candidate in &candidates {
        for file in sorted_files(&candidate.with_added_extension("d"), &["conf"]) {
            drop_ins.entry(file.file_name().unwrap_or_default().to_owned()).or_insert(file);
        }
    }
    let mut command_line = Vec::new();
    let mut variables = BTreeMap::new();
    let mut environment_files = Vec::new();
    for file in [main].into_iter().chain(drop_ins.values()) {
        for (key, value) in assignments(file)? {
            match (key.as_str(), value.as_str()) {
                ("ExecStart", _) => command_line = split(&value),
                ("Environment", "") => variables.clear(),
                ("Environment", _) => variables.extend(split(&value).iter().filter_map(|word| {
                    word.split_once('=').map(|(name, text)| (name.to_owned(), text.to_owned()))
                })),
                ("EnvironmentFile", "") => environment_files.clear(),
                ("EnvironmentFile", _) => {
                    let path = value.trim_start_matches('-').replace("%N", unit.0);
                    environment_files.push(kubelet_folder::locate(root, &path));
                }
                _ => {}
            }
        }
    }
    variables.extend(read_variables(&environment_files)?);
    let words = command_line.iter().skip(1).flat_map(|word| expand(word, &variables));
    let flags = words.skip_while(|word| !word.starts_with('-')).collect();
    Ok(Some(Service { flags, variables }))
}

/// Expands a word as systemd does: `$NAME` to any number of words, and `${NAME}` within the word.
fn expand(word: &str, variables: &BTreeMap<String, String>) -> Vec<String> {
    let value = |name: &str| variables.get(name).map_or("", String::as_str);
    if let Some(name) = word.strip_prefix('$').filter(|name| !name.starts_with('{')) {
        return split(value(name));
    }
    let mut parts = word.split("${");
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once('}').unwrap_or(("", part));
        expanded.extend([value(name), rest]);
    }
    vec![expanded]
}

/// Returns the files of a folder that have one of these extensions, in the order of their names.
pub(super) fn sorted_files(folder: &Path, extensions: &[&str]) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_wanted = |path: &PathBuf| {
        let extension = path.extension().unwrap_or_default();
        path.is_file() && extensions.iter().any(|wanted| extension.eq_ignore_ascii_case(wanted))
    };
    let mut paths: Vec<PathBuf> = paths.filter(is_wanted).collect();
    paths.sort();
    paths
}

/// Splits a line at spaces outside of quotes, and removes the quotes.
fn split(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match (character, quote) {
            ('\\', _) => word.get_or_insert_default().extend(characters.next()),
            ('"' | '\'', None) => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            (_, Some(open)) if character == open => quote = None,
            (_, None) if character.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(character),
        }
    }
    words.extend(word);
    words
}

/// Returns the `KEY=VALUE` lines of a file in their order, with continued lines joined. A missing
/// file has none.
fn assignments(path: &Path) -> Result<Vec<(String, String)>> {
    if !path.exists() {
        return Ok(Vec::new());
    }
    let text = kontiki_files::text::read(path)?;
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));
    let joined = lines.collect::<Vec<_>>().join("\n").replace("\\\n", " ");
    let pairs = joined.trim_end_matches('\\').lines().filter_map(|line| line.split_once('='));
    Ok(pairs.map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned())).collect())
}

/// Returns the variables of environment files. Later files win.
fn read_variables(files: &[PathBuf]) -> Result<BTreeMap<String, String>> {
    let mut variables = BTreeMap::new();
    for file in files {
        for (name, value) in assignments(file)? {
            let unquoted = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
            let value = unquoted('"').or_else(|| unquoted('\'')).unwrap_or(&value);
            variables.insert(name, value.to_owned());
        }
    }
    Ok(variables)
}
