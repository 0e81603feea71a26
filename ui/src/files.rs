//! The table of the files in `static/`.

/// A file in the binary.
pub(crate) struct File {
    name: &'static str,
    pub(crate) contents: &'static [u8],
}

macro_rules! files {
    ($($name:literal,)*) => {
        &[$(File { name: $name, contents: include_bytes!(concat!("../static/", $name)) },)*]
    };
}

static FILES: &[File] = files![
    "api/access.js",
    "api/cluster.js",
    "api/discovery.js",
    "api/log.js",
    "api/repeat.js",
    "api/request.js",
    "api/session.js",
    "api/watch.js",
    "icon.svg",
    "index.html",
    "main.js",
    "model/copies.js",
    "model/events.js",
    "model/format.js",
    "model/health.js",
    "model/lines.js",
    "model/log.js",
    "model/nodes.js",
    "model/objects.js",
    "model/pods.js",
    "model/token.js",
    "model/workloads.js",
    "model/yaml.js",
    "route.js",
    "scope.js",
    "style/layout.css",
    "style/theme.css",
    "style/widgets.css",
    "views/events.js",
    "views/nodes.js",
    "views/object.js",
    "views/object/actions.js",
    "views/object/history.js",
    "views/object/logs.js",
    "views/object/summary.js",
    "views/object/yaml.js",
    "views/overview.js",
    "views/pods.js",
    "views/resources.js",
    "views/shell.js",
    "views/sign-in.js",
    "views/workloads.js",
    "widgets/columns.js",
    "widgets/dialog.js",
    "widgets/dom.js",
    "widgets/parts.js",
    "widgets/table.js",
];

/// The file of a path below the prefix.
pub(crate) fn find(name: &str) -> Option<&'static File> {
    FILES.iter().find(|file| file.name == name)
}

impl File {
    pub(crate) fn media_type(&self) -> &'static str {
        match self.name.rsplit('.').next() {
            Some("css") => "text/css; charset=utf-8",
            Some("html") => "text/html; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("svg") => "image/svg+xml",
            _ => "application/octet-stream",
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;

    #[test]
    fn table_has_every_file_of_the_directory() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("static");
        let mut directories = vec![root.clone()];
        let mut names = Vec::new();
        while let Some(directory) = directories.pop() {
            for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
                if path.is_dir() {
                    directories.push(path);
                } else {
                    names.push(path.strip_prefix(&root).unwrap().display().to_string());
                }
            }
        }
        names.sort();
        assert_eq!(FILES.iter().map(|file| file.name).collect::<Vec<_>>(), names);
    }
}
