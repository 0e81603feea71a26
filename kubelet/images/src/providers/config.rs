//! `CredentialProviderConfig`, the file that names the credential providers.

use std::{
    fmt, fs,
    path::{Path, PathBuf},
    time::Duration,
};

use kontiki_files::{text, yaml};
use kontiki_kubelet_runtime::programs::is_executable;
use serde::Deserialize;

const VERSIONS: [&str; 3] = ["v1", "v1beta1", "v1alpha1"];
const REQUEST_GROUP: &str = "credentialprovider.kubelet.k8s.io/";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct File {
    api_version: String,
    kind: String,
    providers: Vec<ProviderConfig>,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ProviderConfig {
    pub(super) name: String,
    #[serde(skip)]
    pub(super) program: PathBuf,
    pub(super) api_version: String,
    pub(super) match_images: Vec<String>,
    pub(super) default_cache_duration: Lifetime,
    #[serde(default)]
    pub(super) args: Vec<String>,
    #[serde(default)]
    pub(super) env: Vec<Variable>,
    pub(super) token_attributes: Option<TokenAttributes>,
}

/// Arguments and variables may be secret.
impl fmt::Debug for ProviderConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.program.fmt(f)
    }
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) value: String,
}

/// Which token of a pod's service account a provider gets.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct TokenAttributes {
    pub(super) service_account_token_audience: String,
    pub(super) cache_type: CacheType,
    pub(super) require_service_account: bool,
    #[serde(default)]
    pub(super) required_service_account_annotation_keys: Vec<String>,
    #[serde(default)]
    pub(super) optional_service_account_annotation_keys: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
pub(super) enum CacheType {
    Token,
    ServiceAccount,
}

/// A duration such as `12h`.
#[derive(Clone, Copy, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Lifetime(pub(super) Duration);

impl TryFrom<String> for Lifetime {
    type Error = String;

    fn try_from(text: String) -> Result<Lifetime, String> {
        let duration = kontiki_api::duration::parse(&text)?.try_into();
        duration.map(Lifetime).map_err(|_| format!("the duration {text} is negative"))
    }
}

/// Reads a file, or those of a directory, and finds the programs in `bin_dir`.
pub fn load(path: &Path, bin_dir: &Path) -> Result<Vec<ProviderConfig>, String> {
    let mut files = vec![path.to_owned()];
    if let Ok(entries) = fs::read_dir(path) {
        files = entries.flatten().map(|entry| entry.path()).collect();
        files.retain(|file| {
            file.extension().is_some_and(|end| end == "json" || end == "yaml" || end == "yml")
        });
        files.sort();
    }
    let mut all: Vec<ProviderConfig> = Vec::new();
    for file in files {
        let text = text::read(&file).map_err(|error| format!("{error:#}"));
        text.and_then(|text| add(&mut all, &text, bin_dir))
            .map_err(|problem| format!("{}: {problem}", file.display()))?;
    }
    if all.is_empty() {
        return Err(format!("{} names no provider", path.display()));
    }
    Ok(all)
}

fn add(all: &mut Vec<ProviderConfig>, text: &str, bin_dir: &Path) -> Result<(), String> {
    let file: File = yaml::parse(text).map_err(|error| error.to_string())?;
    if file.kind != "CredentialProviderConfig"
        || !is_of(&file.api_version, "kubelet.config.k8s.io/")
    {
        return Err("it is no CredentialProviderConfig of kubelet.config.k8s.io/v1".to_owned());
    }
    for mut provider in file.providers {
        provider.program = bin_dir.join(&provider.name);
        if let Some(problem) = problem(&provider, all) {
            return Err(format!("provider {:?}: {problem}", provider.name));
        }
        all.push(provider);
    }
    Ok(())
}

fn is_of(api_version: &str, group: &str) -> bool {
    api_version.strip_prefix(group).is_some_and(|version| VERSIONS.contains(&version))
}

fn problem(provider: &ProviderConfig, others: &[ProviderConfig]) -> Option<String> {
    let ProviderConfig { name, program, api_version, match_images, .. } = provider;
    let token = |check: fn(&TokenAttributes) -> bool| provider.token_attributes.iter().any(check);
    let checks = [
        (name.contains(['/', ' ']), "the name must be that of a file, without spaces"),
        (others.iter().any(|other| other.name == *name), "the name is used twice"),
        (!is_executable(program), &format!("{} is no executable file", program.display())),
        (!is_of(api_version, REQUEST_GROUP), &format!("apiVersion must be {REQUEST_GROUP}v1")),
        (match_images.is_empty(), "matchImages is empty"),
        (match_images.iter().any(|one| one.contains("://")), "matchImages must have no scheme"),
        (token(|_| true) && !api_version.ends_with("/v1"), "tokenAttributes needs version v1"),
        (
            token(|token| token.service_account_token_audience.is_empty()),
            "serviceAccountTokenAudience is empty",
        ),
        (
            token(|token| {
                !token.require_service_account
                    && !token.required_service_account_annotation_keys.is_empty()
            }),
            "requiredServiceAccountAnnotationKeys needs requireServiceAccount",
        ),
    ];
    checks.into_iter().find(|(fails, _)| *fails).map(|(_, problem)| problem.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: &str = "
apiVersion: kubelet.config.k8s.io/v1
kind: CredentialProviderConfig
providers:
- name: sh
  apiVersion: credentialprovider.kubelet.k8s.io/v1
  matchImages: ['*.io']
  defaultCacheDuration: 12h
  tokenAttributes:
    serviceAccountTokenAudience: registry
    cacheType: Token
    requireServiceAccount: true
    requiredServiceAccountAnnotationKeys: [role]
";

    #[test]
    fn invalid_configurations_are_refused() {
        for (old, new, expected) in [
            ("kind: Cred", "kind: My", "it is no CredentialProviderConfig"),
            ("name: sh", "name: ../bin/sh", "the name must be that of a file"),
            ("name: sh", "name: absent", "/bin/absent is no executable file"),
            ("kubelet.k8s.io/v1", "kubelet.k8s.io/v2", "apiVersion must be"),
            ("kubelet.k8s.io/v1", "kubelet.k8s.io/v1beta1", "tokenAttributes needs"),
            ("'*.io'", "", "matchImages is empty"),
            ("*.io", "https://a.io", "no scheme"),
            ("12h", "-1h", "is negative"),
            ("registry", "''", "Audience is empty"),
            ("true", "false", "needs requireServiceAccount"),
            ("cacheType", "cache", "unknown field `cache`"),
        ] {
            let outcome = add(&mut Vec::new(), &VALID.replace(old, new), Path::new("/bin"));
            assert!(outcome.as_ref().is_err_and(|text| text.contains(expected)), "{outcome:?}");
        }
    }

    #[test]
    fn files_of_a_directory_are_merged() {
        let dir = tempfile::tempdir().unwrap();
        let load = || load(dir.path(), Path::new("/bin")).map(|all| all.len());
        assert!(load().unwrap_err().ends_with("names no provider"));
        fs::write(dir.path().join("a.yaml"), VALID).unwrap();
        fs::write(dir.path().join("a.yaml.old"), VALID).unwrap();
        fs::write(dir.path().join("b.yml"), VALID.replace("name: sh", "name: cat")).unwrap();
        assert_eq!(load(), Ok(2));
        fs::write(dir.path().join("c.yaml"), VALID).unwrap();
        assert!(load().unwrap_err().ends_with("the name is used twice"));
    }
}
