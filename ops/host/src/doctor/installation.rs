//! The server or agent of this host: its data directory, its process, and the settings that it runs with.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use clap::{Args, Command, FromArgMatches, ValueEnum};
use kontiki_config::{AgentSettings, Common, Server, ServerSettings};
use kontiki_files::DATA_DIR;
use kontiki_json::Value;
use kontiki_membership::join::state::{Origin, State};
use serde::{Serialize, de::DeserializeOwned};

use crate::listing::names;

const CONFIG_FILE: &str = "/etc/kontiki/config.yaml";

/// What a host runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Role {
    /// `kontiki server`
    Server,
    /// `kontiki server --no-agent`
    NoAgent,
    /// `kontiki agent`
    Agent,
}

pub(crate) struct Installation {
    pub data_dir: PathBuf,
    /// `None` before the first start.
    pub state: Option<State>,
    pub process: Option<Process>,
    /// The settings that were given, by their keys. They may have secrets.
    pub settings: Value,
    pub(super) config_file: PathBuf,
    pub(super) common: Common,
    /// `None` for an agent.
    pub(super) server: Option<Server>,
    pub is_worker: bool,
}

/// The process that has locked the data directory.
pub(crate) struct Process {
    pub id: u32,
    is_server: bool,
    flags: Vec<String>,
    /// Its `KONTIKI_*` variables as flags, each with its value.
    variables: Vec<(String, String)>,
}

impl Installation {
    /// Detects this host's installation. Fails if the data directory is unreadable, or if the
    /// settings are unreadable or invalid.
    pub(super) fn find(
        data_dir: &Path,
        file: Option<&Path>,
        role: Option<Role>,
    ) -> Result<Installation> {
        let mut data_dir = data_dir.to_owned();
        if data_dir == Path::new(DATA_DIR) {
            let keys: Value = kontiki_config::read_layers(file, &Value::Null)?;
            data_dir = keys["data-dir"].as_str().map_or(data_dir, PathBuf::from);
        }
        let state = State::load(&data_dir)?;
        let process = Process::find(&data_dir);
        let former = state.as_ref().map(|state| match state.origin {
            Origin::Agent => Role::Agent,
            _ if process.is_some() || !names(&data_dir.join("kubelet")).is_empty() => Role::Server,
            _ => Role::NoAgent,
        });
        let running = process
            .as_ref()
            .map(|process| if process.is_server { Role::Server } else { Role::Agent });
        let role = role.or(running).or(former).unwrap_or(Role::Server);
        let process = process.filter(|process| process.is_server == (role != Role::Agent));
        let file = file.map(Path::to_owned).or_else(|| process.as_ref()?.config_file());
        let (settings, common, server) = match role {
            Role::Agent => {
                let (keys, settings) =
                    settings::<AgentSettings>(file.as_deref(), process.as_ref())?;
                (keys, kontiki_config::agent(settings)?, None)
            }
            Role::Server | Role::NoAgent => {
                let (keys, settings) =
                    settings::<ServerSettings>(file.as_deref(), process.as_ref())?;
                let server = Server::from_settings(settings)?;
                (keys, server.common.clone(), Some(server))
            }
        };
        let is_bundled = kontiki_bundle::is_carried() && !common.prefer_host_programs;
        let wanted =
            if is_bundled { kontiki_bundle::Origin::Bundle } else { kontiki_bundle::Origin::Host };
        kontiki_bundle::select(&data_dir, wanted);
        Ok(Installation {
            is_worker: role != Role::NoAgent
                && server.as_ref().is_none_or(|server| server.with_agent),
            config_file: file.unwrap_or_else(|| CONFIG_FILE.into()),
            data_dir,
            state,
            process,
            settings,
            common,
            server,
        })
    }

    /// The systemd unit of the package.
    pub(super) fn unit(&self) -> &'static str {
        if self.server.is_some() { "kontiki" } else { "kontiki-agent" }
    }
}

/// The settings of the files, with the variables and flags of the process over them.
fn settings<T>(file: Option<&Path>, process: Option<&Process>) -> Result<(Value, T)>
where
    T: Args + FromArgMatches + Serialize + DeserializeOwned,
{
    let command = T::augment_args(Command::new("kontiki").no_binary_name(true));
    let known: Vec<String> = command
        .get_arguments()
        .filter_map(|flag| Some(format!("--{}", flag.get_long()?)))
        .collect();
    let flags = process.map(|process| process.known_flags(&known)).unwrap_or_default();
    let given =
        command.try_get_matches_from(flags).and_then(|matches| T::from_arg_matches(&matches));
    // The error of clap may quote a secret.
    let given = given.map_err(|error| anyhow::anyhow!("{}", error.kind()));
    let settings: T =
        kontiki_config::read_layers(file, &given.context("cannot read the flags or variables")?)?;
    Ok((kontiki_json::to_value(&settings)?, settings))
}

impl Process {
    /// Read from `/proc/locks`: taking the lock, even for a moment, could make a start fail.
    fn find(data_dir: &Path) -> Option<Process> {
        let inode = fs::metadata(data_dir.join("lock")).ok()?.ino();
        let locks = fs::read_to_string("/proc/locks").ok()?;
        lock_holders(&locks, inode).find_map(|id| {
            let words = |name: &str| -> Vec<String> {
                let bytes = fs::read(format!("/proc/{id}/{name}")).unwrap_or_default();
                String::from_utf8_lossy(&bytes).split_terminator('\0').map(str::to_owned).collect()
            };
            Process::new(id, &words("cmdline"), &words("environ"))
        })
    }

    fn new(id: u32, command: &[String], environment: &[String]) -> Option<Process> {
        let [_, verb, flags @ ..] = command else { return None };
        let variable = |line: &String| {
            let (name, value) = line.strip_prefix("KONTIKI_")?.split_once('=')?;
            Some((format!("--{}", name.to_lowercase().replace('_', "-")), value.to_owned()))
        };
        matches!(verb.as_str(), "server" | "agent").then(|| Process {
            id,
            is_server: verb == "server",
            flags: flags.to_vec(),
            variables: environment.iter().filter_map(variable).collect(),
        })
    }

    /// All flags and variables as `--NAME` or `--NAME=VALUE`. A flag replaces its variable.
    fn all_flags(&self) -> Vec<String> {
        let mut all: Vec<String> = Vec::new();
        for word in &self.flags {
            match all.last_mut().filter(|_| !word.starts_with("--")) {
                Some(flag) => flag.push_str(&format!("={word}")),
                None => all.push(word.clone()),
            }
        }
        for (name, value) in &self.variables {
            if !all.iter().any(|flag| flag_name(flag) == name) {
                all.push(format!("{name}={value}"));
            }
        }
        all
    }

    /// The process may be of another release than this binary.
    fn known_flags(&self, known: &[String]) -> Vec<String> {
        let mut flags = self.all_flags();
        flags.retain(|flag| known.iter().any(|name| name == flag_name(flag)));
        flags
    }

    fn config_file(&self) -> Option<PathBuf> {
        let flags = self.all_flags();
        let path = flags.iter().find_map(|flag| flag.strip_prefix("--config="))?;
        Some(fs::read_link(format!("/proc/{}/cwd", self.id)).unwrap_or_default().join(path))
    }
}

fn flag_name(flag: &str) -> &str {
    flag.split_once('=').map_or(flag, |(name, _)| name)
}

/// The processes in lines such as `1: FLOCK ADVISORY WRITE 812 fe:00:5678 0 EOF`. Devices are not
/// compared, because some file systems report another one than `stat`.
fn lock_holders(locks: &str, inode: u64) -> impl Iterator<Item = u32> {
    locks.lines().filter_map(move |line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, "FLOCK", _, "WRITE", id, file, ..] if file.ends_with(&format!(":{inode}")) => {
            id.parse().ok()
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_those_of_the_flags_and_variables_of_the_process() {
        let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let command =
            words("kontiki server --no-agent --api-port 1 --of-later-release x --controllers -job");
        let environment = words("PATH=/bin KONTIKI_API_PORT=2 KONTIKI_PEER_PORT=3 KONTIKI_BIN=x");
        let process = Process::new(1, &command, &environment).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), "peer-port: 4\nstore-port: 5\n").unwrap();
        let (keys, _) = settings::<ServerSettings>(Some(file.path()), Some(&process)).unwrap();
        let expected =
            "{no-agent: true, api-port: 1, peer-port: 3, store-port: 5, controllers: [-job]}";
        assert_eq!(keys, crate::yaml(expected));
        assert!(Process::new(1, &words("kontiki recover"), &[]).is_none());
    }
}
