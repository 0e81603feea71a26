//! What a server offers its operators in addition to the Kubernetes API.

mod backups;
mod explanations;
mod grpc;
mod state_metrics;
mod ui;
mod upgrades;

use anyhow::Result;
use kontiki_api::user::UserInfo;
use kontiki_apiserver::ApiServer;
use kontiki_base::tasks::Tasks;
use kontiki_client::Client;

use super::{bootstrap::Prepared, foundation::BaseServer};
use crate::config::Server;

/// The parts of a server that services are made from.
pub(super) struct Parts<'a> {
    pub(super) config: &'a Server,
    pub(super) prepared: &'a Prepared,
    pub(super) base: &'a BaseServer,
    pub(super) api: &'a ApiServer,
    /// Stopped before the API and the store.
    pub(super) tasks: &'a Tasks,
}

impl Parts<'_> {
    fn client(&self, user: &str, groups: &[&str]) -> Client {
        Client::in_process(self.api.in_process(UserInfo::new(user, groups)))
    }
}

/// Starts all, before the API is served and ready.
pub(super) fn start(parts: &Parts<'_>) -> Result<()> {
    backups::start(parts)?;
    explanations::start(parts)?;
    grpc::start(parts)?;
    state_metrics::start(parts)?;
    ui::start(parts)?;
    upgrades::start(parts)?;
    Ok(())
}
