//! `registries.yaml`, in the format of k3s: mirrors, credentials and TLS settings of registries.
//! It becomes `hosts.toml` files and a part of the private containerd's configuration.

use std::{
    collections::BTreeMap,
    fmt, fs, io,
    path::{Path, PathBuf},
};

use kontiki_files::yaml;
use kontiki_kubelet_core::state_file::write_durably;
use serde::Deserialize;
use toml::Table;
use url::Url;

use crate::tables::set;

/// Marks generated files. Files without this header are the administrator's and are never changed.
const HEADER: &str = "# Written by Kontiki from registries.yaml.\n";
const ALL: &str = "*";
/// The host behind `docker.io`.
const DOCKER_HUB: &str = "registry-1.docker.io";

/// The contents of the file.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Registries {
    mirrors: BTreeMap<String, Option<Mirror>>,
    configs: BTreeMap<String, Config>,
    /// Whether a registry that has mirrors is never asked itself.
    #[serde(skip)]
    pub mirrors_only: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Mirror {
    endpoint: Vec<Endpoint>,
    rewrite: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Config {
    auth: Option<Auth>,
    tls: Option<Tls>,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Auth {
    username: Option<String>,
    password: Option<String>,
    auth: Option<String>,
    identity_token: Option<String>,
}

impl fmt::Debug for Auth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Auth").finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Tls {
    ca_file: Option<PathBuf>,
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    insecure_skip_verify: bool,
}

/// The URL of a mirror. Its port stays as it is written, because containerd compares texts.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(try_from = "String")]
struct Endpoint {
    url: String,
    host: String,
    has_path: bool,
}

impl TryFrom<String> for Endpoint {
    type Error = String;

    fn try_from(text: String) -> Result<Endpoint, String> {
        if text.contains('@') {
            return Err("the credentials of an endpoint belong in configs".to_owned());
        }
        let (scheme, rest) = text.split_once("://").unwrap_or(("https", &text));
        let rest = rest.trim_end_matches('/');
        let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
        if !matches!(scheme, "http" | "https") || !is_host(host) {
            return Err(format!("the endpoint {text:?} is no HTTP or HTTPS URL"));
        }
        let url = format!("{scheme}://{rest}");
        Ok(Endpoint { url, host: host.to_owned(), has_path: !path.is_empty() })
    }
}

/// Quotes a text as a TOML string. JSON escapes are valid in TOML too.
fn quoted(text: impl fmt::Display) -> String {
    kontiki_json::json!(text.to_string()).to_string()
}

fn is_host(text: &str) -> bool {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || ".-_:[]".contains(c);
    text.chars().all(is_valid)
        && !text.starts_with('.')
        && Url::parse(&format!("https://{text}")).is_ok()
}

impl Registries {
    /// Reads and checks the text of the file.
    pub fn parse(text: &str) -> Result<Registries, String> {
        let all = yaml::parse::<Option<Registries>>(text).map_err(|error| error.to_string())?;
        let all = all.unwrap_or_default();
        if let Some(name) = all.names().find(|name| *name != ALL && !is_host(name)) {
            return Err(format!("the registry {name:?} must be HOST, HOST:PORT or \"*\""));
        }
        if all.mirrors.values().flatten().any(|mirror| !mirror.rewrite.is_empty()) {
            return Err("rewrite is not supported; to put a prefix before the names of images, \
                        end the endpoint with /v2/PREFIX"
                .to_owned());
        }
        if all.configs.get(ALL).is_some_and(|config| config.auth.is_some()) {
            return Err("auth for \"*\" would go to every registry; name the hosts".to_owned());
        }
        for tls in all.configs.values().filter_map(|config| config.tls.as_ref()) {
            if tls.cert_file.is_some() != tls.key_file.is_some() {
                return Err("cert_file and key_file go together".to_owned());
            }
            let mut files = [&tls.ca_file, &tls.cert_file, &tls.key_file].into_iter().flatten();
            if let Some(file) = files.find(|file| !file.is_absolute() || !file.is_file()) {
                return Err(format!("{} is not the absolute path of a file", file.display()));
            }
        }
        Ok(all)
    }

    /// Whether it configures nothing.
    pub fn is_empty(&self) -> bool {
        self.names().next().is_none()
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.mirrors.keys().chain(self.configs.keys()).map(String::as_str)
    }

    /// Returns the credentials, for the table `registry` of `config.toml`.
    pub(crate) fn credentials(&self) -> Table {
        let mut by_host = BTreeMap::new();
        for (name, config) in &self.configs {
            let is_hub = matches!(name.as_str(), "docker.io" | "index.docker.io");
            let host = if is_hub { DOCKER_HUB } else { name };
            by_host.extend(config.auth.as_ref().map(|auth| (host, auth)));
        }
        let mut table = Table::new();
        for (host, Auth { username, password, auth, identity_token }) in by_host {
            let keys = ["username", "password", "auth", "identitytoken"];
            for (key, value) in keys.into_iter().zip([username, password, auth, identity_token]) {
                if let Some(value) = value {
                    set(&mut table, &["configs", host, "auth", key], value.as_str());
                }
            }
        }
        table
    }

    /// Renders `hosts.toml` for a registry. containerd tries the `host` tables in order, then the
    /// top-level server.
    fn render_hosts(&self, registry: &str) -> String {
        let mirror = self.mirrors.get(registry).or_else(|| self.mirrors.get(ALL));
        let mut endpoints: Vec<&Endpoint> = Vec::new();
        for endpoint in mirror.into_iter().flatten().flat_map(|mirror| &mirror.endpoint) {
            if !endpoints.contains(&endpoint) {
                endpoints.push(endpoint);
            }
        }
        let settings = |endpoint: &Endpoint| {
            let path = if endpoint.has_path { "override_path = true\n" } else { "" };
            format!("{path}{}", self.render_tls(&endpoint.host))
        };
        let mut text = match endpoints.pop_if(|_| self.mirrors_only) {
            Some(last) => format!("{HEADER}server = {}\n{}", quoted(&last.url), settings(last)),
            None => format!("{HEADER}{}", self.render_tls(registry)),
        };
        // containerd 1.6 ignores a file without this table.
        text += "[host]\n";
        for endpoint in endpoints {
            text += &format!("[host.{}]\n{}", quoted(&endpoint.url), settings(endpoint));
        }
        text
    }

    fn render_tls(&self, host: &str) -> String {
        let of = |name| self.configs.get(name)?.tls.as_ref();
        let Some(tls) = of(host).or_else(|| of(ALL)) else { return String::new() };
        let file = |path: &PathBuf| quoted(path.display());
        let client = tls.cert_file.as_ref().zip(tls.key_file.as_ref());
        let lines = [
            tls.ca_file.as_ref().map(|ca| format!("ca = {}\n", file(ca))),
            client.map(|(cert, key)| format!("client = [[{}, {}]]\n", file(cert), file(key))),
            tls.insecure_skip_verify.then(|| "skip_verify = true\n".to_owned()),
        ];
        lines.into_iter().flatten().collect()
    }

    /// Writes the files below `certs.d`, and removes those of registries that are not named any more.
    pub(crate) fn write_hosts(&self, root: &Path) -> io::Result<()> {
        let directory = |name| root.join(if name == ALL { "_default" } else { name });
        let wanted: BTreeMap<PathBuf, &str> =
            self.names().map(|name| (directory(name), name)).collect();
        for entry in fs::read_dir(root)? {
            let directory = entry?.path();
            let file = directory.join("hosts.toml");
            let is_own = fs::read_to_string(&file).is_ok_and(|text| text.starts_with(HEADER));
            if is_own && !wanted.contains_key(&directory) {
                fs::remove_file(file)?;
                // Remove the directory only if empty: it may hold an administrator's certificates.
                let _ = fs::remove_dir(directory);
            }
        }
        for (directory, name) in wanted {
            let file = directory.join("hosts.toml");
            let text = self.render_hosts(name);
            match fs::read_to_string(&file) {
                Ok(old) if old == text => {}
                Ok(old) if !old.starts_with(HEADER) => tracing::warn!(
                    "the mirrors and TLS settings of {name} are not used until {} is removed",
                    file.display()
                ),
                _ => write_durably(&file, text.as_bytes())?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    const FILE: &str = r#"
mirrors:
  docker.io:
    endpoint: ["https://harbor.lan/v2/hub/", "http://cache.lan:5000", "http://cache.lan:5000/"]
  "*":
    endpoint: [harbor.lan]
  direct.io:
configs:
  harbor.lan:
    tls: {ca_file: /etc/passwd, cert_file: /etc/passwd, key_file: /etc/group}
  docker.io:
    auth: {username: 1234, password: 'a"b\'}
  direct.io:
    tls: {insecure_skip_verify: true}
"#;

    #[test]
    fn file_becomes_the_configuration_of_containerd() {
        let mut all = Registries::parse(FILE).unwrap();
        let mut text = all.credentials().to_string();
        text.extend(["docker.io", "direct.io"].map(|name| all.render_hosts(name)));
        all.mirrors_only = true;
        text += &all.render_hosts(ALL);
        expect![[r#"
            [configs."registry-1.docker.io".auth]
            password = 'a"b\'
            username = "1234"
            # Written by Kontiki from registries.yaml.
            [host]
            [host."https://harbor.lan/v2/hub"]
            override_path = true
            ca = "/etc/passwd"
            client = [["/etc/passwd", "/etc/group"]]
            [host."http://cache.lan:5000"]
            # Written by Kontiki from registries.yaml.
            skip_verify = true
            [host]
            # Written by Kontiki from registries.yaml.
            server = "https://harbor.lan"
            ca = "/etc/passwd"
            client = [["/etc/passwd", "/etc/group"]]
            [host]
        "#]]
        .assert_eq(&text);
    }

    #[test]
    fn keys_whose_entries_are_commented_out_are_empty() {
        assert!(Registries::parse("mirrors:\n  # docker.io:\nconfigs:\n").unwrap().is_empty());
        Registries::parse("mirrors:\n  a.io:\n    endpoint:\nconfigs:\n  a.io:\n").unwrap();
    }

    #[test]
    fn invalid_files_are_refused_without_their_passwords() {
        assert!(Registries::parse("# nothing\n").unwrap().is_empty());
        for (text, expected) in [
            ("mirrors: {a.io: {endpoints: [b]}}", "unknown field `endpoints`"),
            ("mirrors: {a.io: {endpoint: ['ftp://b']}}", "is no HTTP or HTTPS URL"),
            ("mirrors: {a.io: {endpoint: ['https://u:s3cret@b']}}", "belong in configs"),
            ("mirrors: {a.io: {rewrite: {a: b}}}", "rewrite is not supported"),
            ("mirrors: {'..': {}}", "must be HOST"),
            (
                "configs:\n  a.io:\u{a0}\n    auth: {password: s3cret}",
                "line 2 has a no-break space",
            ),
            ("configs: {'https://a.io': {}}", "must be HOST"),
            ("configs: {'*': {auth: {password: s3cret}}}", "every registry"),
            ("configs: {a.io: {auth: {password: s3cret, user: u}}}", "unknown field `user`"),
            ("configs: {a.io: {tls: {cert_file: /etc/passwd}}}", "go together"),
            ("configs: {a.io: {tls: {ca_file: /absent}}}", "/absent is not"),
        ] {
            let problem = Registries::parse(text).unwrap_err();
            assert!(problem.contains(expected) && !problem.contains("s3cret"), "{problem}");
        }
    }

    #[test]
    fn only_own_files_are_replaced_and_removed() {
        let dir = tempfile::tempdir().unwrap();
        let foreign = dir.path().join("docker.io/hosts.toml");
        write_durably(&foreign, b"mine").unwrap();
        Registries::parse(FILE).unwrap().write_hosts(dir.path()).unwrap();
        assert!(dir.path().join("_default/hosts.toml").exists());
        Registries::default().write_hosts(dir.path()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        assert_eq!(fs::read_to_string(foreign).unwrap(), "mine");
    }
}
