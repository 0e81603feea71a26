//! `kontiki server`.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use kontiki_config::{ServerSettings, start_logging};
use kontiki_host::linked_settings;
use kontiki_upgrade::Process;

use crate::{
    agent::{allocator, programs},
    server,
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
    let (settings, warnings) = kontiki_config::read_layers_with_warnings(
        arguments.config.as_deref(),
        &arguments.settings,
    )?;
    start_logging(&settings.common)?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let flags = server::shown_flags::from_settings(&settings)?;
    let mut config = kontiki_config::Server::from_settings(settings)?;
    linked_settings::check(arguments.config.as_deref(), &config.common.data_dir)?;
    let process = Process::begin(&config.common.data_dir, config.cluster_version);
    config.cluster_version = process.cluster_version_limit();
    if config.with_agent {
        config.common.ingress.inherit_sockets(&config.common.data_dir);
    }
    if config.with_agent
        && let Err(error) = programs::prepare(&mut config.common, process)
    {
        return process.end(Err(error));
    }
    let mut on_thread_start: fn() = || ();
    if config.is_witness {
        kontiki_raft::use_small_buffers();
        allocator::keep_nothing_freed();
        on_thread_start = allocator::share_arena;
    }
    let drain = config.common.ingress.drain.clone();
    super::daemon(server::run(config, flags), process, &drain, on_thread_start)
}
