//! Manifests: YAML or JSON, several documents in a file, several files in a directory, or stdin.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use kontiki_api::yaml;
use kontiki_files::text;
use kontiki_json::Value;

/// An object from a file.
#[derive(Clone, Debug, PartialEq)]
pub struct Manifest {
    pub object: Value,
    /// Where it came from, for errors.
    pub source: String,
}

impl Manifest {
    /// `apiVersion`, which [`read`] has checked.
    pub fn api_version(&self) -> &str {
        self.object["apiVersion"].as_str().unwrap_or_default()
    }

    /// `kind`, which [`read`] has checked.
    pub fn kind(&self) -> &str {
        self.object["kind"].as_str().unwrap_or_default()
    }

    /// Empty with `generateName`.
    pub fn name(&self) -> &str {
        self.object["metadata"]["name"].as_str().unwrap_or_default()
    }

    pub fn namespace(&self) -> Option<&str> {
        self.object["metadata"]["namespace"].as_str()
    }
}

/// Reads all manifests of the given files; `-` is stdin, a directory is its `.yaml`, `.yml` and
/// `.json` files.
pub fn read(files: &[PathBuf]) -> Result<Vec<Manifest>> {
    ensure!(!files.is_empty(), "must specify what to do with -f FILE; `-f -` reads stdin");
    let mut manifests = Vec::new();
    for file in files {
        if file == Path::new("-") {
            manifests.extend(parse(&text::read_from(std::io::stdin(), "STDIN")?, "STDIN")?);
            continue;
        }
        for path in expand(file)? {
            manifests.extend(parse(&text::read(&path)?, &path.display().to_string())?);
        }
    }
    if manifests.is_empty() {
        bail!("no objects passed");
    }
    Ok(manifests)
}

fn expand(file: &Path) -> Result<Vec<PathBuf>> {
    if !file.is_dir() {
        ensure!(file.exists(), "the path {:?} does not exist", file.display().to_string());
        return Ok(vec![file.to_path_buf()]);
    }
    let mut paths = Vec::new();
    for entry in
        std::fs::read_dir(file).with_context(|| format!("cannot list {}", file.display()))?
    {
        let path = entry?.path();
        let extension = path.extension().and_then(|e| e.to_str());
        if matches!(extension, Some("yaml" | "yml" | "json")) {
            paths.push(path);
        }
    }
    paths.sort();
    Ok(paths)
}

/// All objects of a text in order, with the items of Lists.
fn parse(text: &str, source: &str) -> Result<Vec<Manifest>> {
    let documents = yaml::manifests(text)
        .with_context(|| format!("error parsing {source}: error converting YAML to JSON"))?;
    documents.into_iter().map(|document| checked(document.value, source)).collect()
}

fn checked(object: Value, source: &str) -> Result<Manifest> {
    ensure!(object.is_object(), "error parsing {source}: a document is not an object");
    for field in ["apiVersion", "kind"] {
        ensure!(
            object[field].as_str().is_some_and(|value| !value.is_empty()),
            "error validating {source}: {field} not set"
        );
    }
    Ok(Manifest { object, source: source.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_and_lists_become_objects_in_order() {
        let text = "---\napiVersion: v1\nkind: Pod\nmetadata: {name: a}\n---\n# nothing\n---\n\
                    apiVersion: v1\nkind: List\nitems:\n- {apiVersion: v1, kind: Node}\n\
                    - {apiVersion: v1, kind: Pod, metadata: {name: b, namespace: shop}}\n";
        let manifests = parse(text, "x").unwrap();
        let kinds: Vec<&str> = manifests.iter().map(Manifest::kind).collect();
        assert_eq!(kinds, ["Pod", "Node", "Pod"]);
        assert_eq!(manifests[2].namespace(), Some("shop"));
        assert_eq!(manifests[0].name(), "a");
    }

    #[test]
    fn invalid_documents_are_refused_with_their_source() {
        let cases = [
            ("a: [1\n", "error parsing x: error converting YAML to JSON"),
            ("kind: Pod\n", "error validating x: apiVersion not set"),
            ("apiVersion: v1\n", "error validating x: kind not set"),
            ("- 1\n", "error parsing x: a document is not an object"),
        ];
        for (text, expected) in cases {
            assert_eq!(parse(text, "x").unwrap_err().to_string(), expected);
        }
    }

    #[test]
    fn json_objects_may_follow_one_another() {
        let one = |name: &str| {
            format!(r#"{{"apiVersion":"v1","kind":"Pod","metadata":{{"name":"{name}"}}}}"#)
        };
        for between in ["\n", "", "\n---\n"] {
            let manifests = parse(&[one("a"), one("b")].join(between), "x").unwrap();
            let names: Vec<&str> = manifests.iter().map(Manifest::name).collect();
            assert_eq!(names, ["a", "b"], "{between:?} in between");
        }
    }

    #[test]
    fn modes_are_octal_as_in_yaml_1_1() {
        let text = "apiVersion: v1\nkind: Pod\nmode: 0400\nyes: 'no'\n";
        assert_eq!(parse(text, "x").unwrap()[0].object["mode"], 256);
    }

    #[test]
    fn json_is_yaml() {
        let manifests = parse("{\"apiVersion\": \"v1\", \"kind\": \"Pod\", \"n\": 1.5}", "x");
        assert_eq!(manifests.unwrap()[0].object["n"], 1.5);
    }
}
