//! The connection of client commands: servers, credentials and namespace.

mod discovery;
mod files;
mod reference;
mod request;

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use clap::Args;
pub use discovery::{Catalogue, Resource};
pub use files::{Manifest, read as read_manifests};
use kontiki_base::{
    telemetry::{self, LogFormat},
    tls::Roots,
};
use kontiki_client::{Client, ConnectOptions, ServerList};
use kontiki_files::DATA_DIR;
pub use reference::{Target, targets};
pub use request::Accept;

use crate::output::Output;

/// Flags of all client commands.
#[derive(Args, Clone, Debug)]
pub struct ConnectionArguments {
    /// Kubeconfig to use [default: $KUBECONFIG, then admin.kubeconfig of --data-dir]
    #[arg(long, global = true, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Servers to try, instead of the kubeconfig's
    #[arg(long, env = "KONTIKI_SERVERS", value_name = "HOST:PORT", value_delimiter = ',')]
    servers: Vec<String>,
    /// Folder of a server on this host
    #[arg(long, env = "KONTIKI_DATA_DIR", value_name = "DIR", default_value = DATA_DIR)]
    data_dir: PathBuf,
    /// Namespace
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
}

/// A client with its namespace and output.
pub struct Session {
    pub client: Client,
    /// The namespace of objects without one.
    pub namespace: String,
    /// Whether it was given as a flag.
    pub namespace_given: bool,
    /// The cluster's CA, if the kubeconfig names one.
    pub roots: Option<Roots>,
    pub output: Output,
}

impl ConnectionArguments {
    /// The flags of a command that has only these two, and means a cluster other than this host's.
    pub fn of_user(kubeconfig: Option<PathBuf>, context: Option<String>) -> ConnectionArguments {
        let listed = std::env::var_os("KUBECONFIG").filter(|list| !list.is_empty());
        let at_home = std::env::home_dir().map(|home| home.join(".kube/config"));
        ConnectionArguments {
            kubeconfig: kubeconfig.or(at_home.filter(|_| listed.is_none())),
            context,
            servers: Vec::new(),
            data_dir: DATA_DIR.into(),
            namespace: None,
        }
    }

    /// Reads the kubeconfig and makes a client, without a request.
    pub fn open(&self) -> Result<Session> {
        // Retry warnings are shown because an overloaded server can keep a command waiting for
        // minutes. The error from initializing the log twice is ignored.
        let _ = telemetry::init("kontiki_base::backoff=warn", LogFormat::Text);
        let mut access = kontiki_kubeconfig::load(&self.paths()?, self.context.as_deref())?;
        if let Some(identity) = &access.identity {
            kontiki_kubeconfig::check_validity("the client certificate", &identity.chain_pem)?;
        }
        if !self.servers.is_empty() {
            access.servers = self
                .servers
                .iter()
                .map(|s| kontiki_kubeconfig::with_port(s, kontiki_kubeconfig::API_PORT))
                .collect();
        }
        let namespace_given = self.namespace.is_some();
        let namespace = self.namespace.clone().or(access.namespace);
        let roots = access.roots.clone().map_or_else(kontiki_kubeconfig::public_roots, Ok)?;
        let servers = ServerList::new(access.servers);
        let options = ConnectOptions { servers, roots, identity: access.identity };
        let client = Client::remote_by(options, access.route)?;
        Ok(Session {
            client,
            namespace: namespace.unwrap_or_else(|| "default".to_owned()),
            namespace_given,
            roots: access.roots,
            output: Output,
        })
    }

    /// Returns the data directory of the server on this host.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Returns a copy with a different data directory.
    pub fn with_data_dir(&self, data_dir: &Path) -> ConnectionArguments {
        ConnectionArguments { data_dir: data_dir.to_owned(), ..self.clone() }
    }

    /// The same flags for requests that only one server is to answer.
    pub fn with_server(&self, address: &str) -> ConnectionArguments {
        ConnectionArguments { servers: vec![address.to_owned()], ..self.clone() }
    }

    /// Whether a kubeconfig was named or is at one of the usual places.
    pub fn has_kubeconfig(&self) -> bool {
        self.paths().is_ok()
    }

    /// The kubeconfig, or all of them that `$KUBECONFIG` names.
    fn paths(&self) -> Result<Vec<PathBuf>> {
        if let Some(path) = &self.kubeconfig {
            return Ok(vec![path.clone()]);
        }
        let mut candidates = Vec::new();
        let listed = std::env::var_os("KUBECONFIG").filter(|list| !list.is_empty());
        if let Some(list) = &listed {
            let named = std::env::split_paths(list).filter(|path| !path.as_os_str().is_empty());
            candidates.extend(named);
        } else {
            candidates.push(self.data_dir.join("admin.kubeconfig"));
            if let Some(home) = std::env::var_os("HOME") {
                candidates.push(PathBuf::from(home).join(".kube/config"));
            }
        }
        let most = if listed.is_some() { usize::MAX } else { 1 };
        let found: Vec<PathBuf> =
            candidates.iter().filter(|path| path.exists()).take(most).cloned().collect();
        if !found.is_empty() {
            return Ok(found);
        }
        let tried: Vec<String> = candidates.iter().map(|p| p.display().to_string()).collect();
        bail!(
            "no kubeconfig at {}; name one with --kubeconfig, or a server's folder with --data-dir",
            tried.join(" or ")
        )
    }
}

impl Session {
    /// The namespace part of a path for a resource, honouring `--all-namespaces`.
    pub fn collection(&self, resource: &Resource, all_namespaces: bool) -> String {
        if all_namespaces {
            resource.collection(None)
        } else {
            resource.collection(Some(&self.namespace))
        }
    }

    pub async fn catalogue(&self) -> Result<Catalogue> {
        Catalogue::discover(self).await
    }
}
