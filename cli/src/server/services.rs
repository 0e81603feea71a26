//! What a server offers its operators in addition to the Kubernetes API.

mod grpc;
mod state_metrics;
mod ui;

use anyhow::Result;
use kontiki_apiserver::ApiServer;
use kontiki_base::tasks::Tasks;
use kontiki_config::Server;
use kontiki_membership::join::state::State;

use super::{foundation::BaseServer, own_client, volumes};

/// Starts all services, before the API is served and ready. `tasks` are stopped before the API and
/// the store.
pub(super) fn start(
    config: &Server,
    state: &State,
    base: &mut BaseServer,
    api: &ApiServer,
    tasks: &Tasks,
) -> Result<()> {
    let name = &state.node_name;
    let store = &base.store;
    let leader = volumes::leader(api, store, tasks);
    let (attachments, backups) = kontiki_backup::server::start(
        config,
        &state.cluster,
        store,
        &base.snapshots,
        api,
        tasks,
        &leader,
    )?;
    kontiki_volumes::start(&leader, backups, tasks);
    base.clients.snapshot_attachments = Some(attachments);
    kontiki_explain::server::start(api, own_client(api), config.scheduler.profiles.clone());
    kontiki_images::server::start(api);
    // The gRPC API uses the API server's task group, so that it stops after the components.
    grpc::start(api, &base.api_tasks);
    state_metrics::start(api, store, tasks);
    ui::start(api);
    kontiki_upgrade::server::start(
        name,
        config.with_agent,
        store,
        base.allow_version(),
        api,
        &own_client(api),
        tasks,
    );
    Ok(())
}
