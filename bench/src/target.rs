//! Address and credentials of a Kubernetes API server, from flags or a kubeconfig.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, Result, bail};
use kontiki_base::tls::{self, Identity, Roots};
use kontiki_client::{Client, ConnectOptions, ServerList};
use kontiki_kubeconfig::{API_PORT, with_port};
use kontiki_lab::cluster::Cluster;
use rustls::ClientConfig;

/// Flags that name a server and our identity.
#[derive(Clone, Debug, clap::Args)]
pub struct TargetArgs {
    /// Address of an API server, `host:port` or a URL; repeat it for several, clients are shared
    /// out among them
    #[arg(long = "server", value_name = "HOST:PORT")]
    pub servers: Vec<String>,
    /// Kubeconfig with the credentials, and with the address unless --server is given
    #[arg(long, value_name = "FILE", env = "KUBECONFIG")]
    pub kubeconfig: Option<PathBuf>,
    /// CA certificate, in place of a kubeconfig
    #[arg(long, value_name = "FILE", requires_all = ["cert", "key"])]
    pub ca: Option<PathBuf>,
    /// Client certificate
    #[arg(long, value_name = "FILE")]
    pub cert: Option<PathBuf>,
    /// Client key
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
}

/// A server to be measured.
#[derive(Clone)]
pub struct Target {
    /// `host:port` of each server.
    pub servers: Vec<String>,
    /// How to speak TLS to them.
    pub tls: Arc<ClientConfig>,
    roots: Roots,
    identity: Identity,
}

impl Target {
    /// Reads files and checks that nothing is missing.
    pub fn new(args: &TargetArgs) -> Result<Target> {
        let (mut servers, roots, identity) = match (&args.ca, &args.cert, &args.key) {
            (Some(ca), Some(cert), Some(key)) => {
                (Vec::new(), Roots::load(ca)?, Identity::load(cert, key)?)
            }
            _ => match &args.kubeconfig {
                Some(path) => from_kubeconfig(path)?,
                None => bail!("no credentials: give --kubeconfig, or --ca, --cert and --key"),
            },
        };
        if !args.servers.is_empty() {
            servers.clone_from(&args.servers);
        }
        if servers.is_empty() {
            bail!("no server: give --server HOST:PORT");
        }
        Target::at(&servers, roots, identity)
    }

    /// Returns the servers of a cluster in the lab, for a thread in the lab's network.
    pub(crate) fn of_lab(cluster: &Cluster) -> Result<Target> {
        let (_, roots, identity) = from_kubeconfig(&cluster.admin_kubeconfig()?)?;
        let address = |name: &String| Ok(cluster.lab().host(name)?.address().to_string());
        let servers = cluster.servers().iter().map(address).collect::<Result<Vec<_>>>()?;
        Target::at(&servers, roots, identity)
    }

    pub(crate) fn of(options: ConnectOptions) -> Result<Target> {
        let identity = options.identity.context("a client certificate is needed")?;
        Target::at(&options.servers.servers(), options.roots, identity)
    }

    fn at(servers: &[String], roots: Roots, identity: Identity) -> Result<Target> {
        let servers = servers.iter().map(|server| with_port(server, API_PORT)).collect();
        let tls = tls::client_config(&roots, Some(&identity), &[b"h2"])?;
        Ok(Target { servers, tls: Arc::new(tls), roots, identity })
    }

    /// A client of all servers, which continues with another when one fails.
    pub fn client(&self) -> Result<Client> {
        Ok(Client::remote(ConnectOptions {
            servers: ServerList::new(self.servers.clone()),
            roots: self.roots.clone(),
            identity: Some(self.identity.clone()),
        })?)
    }

    /// The server of the client with this number.
    pub fn server(&self, client: usize) -> &str {
        &self.servers[client % self.servers.len()]
    }
}

fn from_kubeconfig(path: &Path) -> Result<(Vec<String>, Roots, Identity)> {
    let mut access = kontiki_kubeconfig::load(&[path.to_owned()], None)?;
    // Only `--server` spreads the load over several servers.
    access.servers.truncate(1);
    let missing = |what| format!("kubeconfig {} has no {what}", path.display());
    let roots = access.roots.with_context(|| missing("certificate-authority"))?;
    let identity = access.identity.with_context(|| missing("client-certificate"))?;
    Ok((access.servers, roots, identity))
}
