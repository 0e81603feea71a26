//! Scheduler and controllers of a server. Each uses the API with its own user and is active only while
//! this member is the leader.

use std::sync::Arc;

use anyhow::Result;
use kontiki_api::{cluster_version::Feature, user::UserInfo};
use kontiki_apiserver::ApiServer;
use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_client::{Client, Renewals};
use kontiki_config::{Component, Server};
use kontiki_controllers::{EarlyEviction, VersionGate};
use kontiki_heartbeat_server::Liveness;
use kontiki_host::preflight::ranges::Uplink;
use kontiki_import::server::held_fence;
use kontiki_membership::server::{bootstrap::Prepared, rotation::ServerKeys};
use kontiki_raft::{Store, mutations::Mutation};
use kontiki_routes::paths::CONTROLLERS_PATH;

use super::{controller_history::ControllerHistory, controller_threads, own_client};

const SCHEDULER: TaskKind = TaskKind::vital("scheduler");
const CONTROLLERS: TaskKind = TaskKind::vital("controllers");
const GATEWAYS: TaskKind = TaskKind::vital("gateway controller");
const ACME: TaskKind = TaskKind::vital("acme");

/// Starts all that are not disabled.
pub(super) fn start(
    config: &Server,
    prepared: &Prepared,
    api: &ApiServer,
    store: &Store,
    keys: &Arc<ServerKeys>,
    liveness: &Liveness,
    tasks: &Tasks,
) -> Result<()> {
    let data_dir = &config.common.data_dir;
    let fence = held_fence(store.fence(), api, own_client(api), keys.clone(), data_dir, tasks)?;
    let client = |user: &str| Client::in_process(api.for_component(UserInfo::new(user, &[])));
    if !config.disabled.contains(&Component::Scheduler) {
        let service = kontiki_scheduler::Service::new(
            kontiki_scheduler::Options {
                config: config.scheduler.clone(),
                renewals: renewals(store),
                ..Default::default()
            },
            client("system:kube-scheduler"),
            fence.clone(),
        );
        tasks.spawn_infallible(SCHEDULER, service.run(tasks.clone()));
    }
    let manager = client("system:kube-controller-manager");
    if let Some(options) = config.acme.clone() {
        let orders = kontiki_acme::run(options, manager.clone(), fence.clone(), tasks.clone());
        tasks.spawn_infallible(ACME, orders);
    }
    // The Gateway controller runs even if the other controllers are disabled, because an external
    // kube-controller-manager would not replace it.
    let options = gateway_options(config, prepared, store);
    let gateways =
        kontiki_gateway_controller::Service::new(options, manager.clone(), fence.clone());
    tasks.spawn_infallible(GATEWAYS, gateways.run(tasks.clone()));
    let has_controllers = !config.disabled.contains(&Component::Controllers);
    let gateways = Uplink::read()?.gateways;
    let options = kontiki_controllers::Options { gateways, ..controller_options(config, prepared) };
    liveness.set_judges_nodes(has_controllers && options.enables("node-lifecycle-controller"));
    if has_controllers {
        let service = kontiki_controllers::Service::new(
            kontiki_controllers::Options {
                keys: keys.controller_keys(),
                verdicts: liveness.verdicts(),
                impaired: liveness.impaired(),
                renewals: renewals(store),
                respread_gate: gate(store, Feature::Respread),
                dns_service_gate: gate(store, Feature::DnsService),
                replicated_volumes_gate: gate(store, Feature::ReplicatedVolumes),
                generation: store.generation(),
                ..options
            },
            manager,
            fence,
        );
        let service = service.following(api.used_definitions());
        let service = service.fencing(kontiki_heartbeat_server::examiner(store.clone()));
        api.count_job_wait(service.job_wait());
        let history = ControllerHistory { store: store.clone(), history: service.history() };
        kontiki_routes::mount(api, CONTROLLERS_PATH, history);
        let tasks = controller_threads::child_of(tasks);
        tasks.spawn_infallible(CONTROLLERS, service.run(tasks.clone()));
    }
    Ok(())
}

/// Renews the components' Leases rarely, once the cluster version allows it. A failover never waits
/// for these Leases, because the write fence decides which server leads.
fn renewals(store: &Store) -> Renewals {
    let store = store.clone();
    Renewals::rare_while(move || Feature::RareRenewals.is_allowed_by(store.cluster_version()))
}

fn gate(store: &Store, feature: Feature) -> VersionGate {
    let store = store.clone();
    VersionGate::new(move || feature.is_allowed_by(store.cluster_version()))
}

fn gateway_options(
    config: &Server,
    prepared: &Prepared,
    store: &Store,
) -> kontiki_gateway_controller::Options {
    let store = store.clone();
    kontiki_gateway_controller::Options {
        is_enabled: !config.disabled.contains(&Component::Gateway)
            && prepared.state.cluster.runs(Component::Ingress),
        has_pool: !config.load_balancer_pool.is_empty(),
        is_allowed: Arc::new(move || Feature::GatewayApi.is_allowed_by(store.cluster_version())),
    }
}

fn controller_options(config: &Server, prepared: &Prepared) -> kontiki_controllers::Options {
    let cluster = &prepared.state.cluster;
    let has_dns = cluster.runs(Component::Dns);
    kontiki_controllers::Options {
        autoscaler: config.autoscaler.clone(),
        scale_to_zero: config.common.switches.scale_to_zero,
        stateful_set_max_unavailable: config.common.switches.stateful_set_max_unavailable,
        controllers: config.controllers.clone(),
        node_monitor_period: config.node_monitor_period,
        node_monitor_grace_period: config.node_monitor_grace_period,
        early_eviction: config.early_eviction.map(|early| EarlyEviction {
            ignores_mass_loss: Mutation::IgnoreMassLoss.is_on(),
            ..early
        }),
        cluster_cidrs: cluster.cluster_cidr.clone(),
        node_cidr_mask_size_ipv4: cluster.fixed.node_cidr_mask_size_ipv4,
        node_cidr_mask_size_ipv6: cluster.fixed.node_cidr_mask_size_ipv6,
        service_cluster_ip_ranges: cluster.service_cidr.clone(),
        dns_addresses: if has_dns { cluster.cluster_dns.clone() } else { Vec::new() },
        load_balancer_pool: config.load_balancer_pool.clone(),
        virtual_api_address: config.vip.map(|vip| (vip, config.api_port).into()),
        signing_duration: config.signing_duration,
        ..config.lifecycle.clone()
    }
}
