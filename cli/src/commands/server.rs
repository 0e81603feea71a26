//! `kontiki server`.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use futures::FutureExt;

use crate::{
    config::{self, ServerSettings},
    server,
    upgrade::Process,
};

#[derive(Args, Debug)]
pub(crate) struct Arguments {
    /// Configuration file [default: /etc/kontiki/config.yaml]
    #[arg(long, env = "KONTIKI_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    settings: ServerSettings,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let settings = config::read_layers(arguments.config.as_deref(), &arguments.settings)?;
    super::start_logging(&settings.common)?;
    let mut config = config::Server::from_settings(settings)?;
    let process = Process::begin(&config.common.data_dir, config.cluster_version);
    config.cluster_version = process.cluster_version_limit();
    super::daemon(server::run(config).map(|outcome| process.end(outcome)), || ())
}
