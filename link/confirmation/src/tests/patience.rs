//! How long a pod waits when its confirmation does not come.

use kontiki_feed::Role;
use tokio::sync::watch;

use super::{
    reports::{report, reporting, send},
    *,
};
use crate::{Reporter, Withdrawal};

/// Connects both channels of the node `a`. They last as long as the returned heartbeats.
fn attach(own: &Arc<Agent>, server: &Arc<Server>) -> watch::Sender<()> {
    let tasks = Tasks::new();
    let (beat, beats) = watch::channel(());
    let (near, far) = Channel::pair("a", "server");
    tasks.spawn_infallible(TASK, server.clone().take_reports(near));
    tasks.spawn_infallible(TASK, Reporter::new(own, Role::Applies).serve(far, beats));
    tasks.spawn_infallible(TASK, own.clone().serve(connect(server, "a", &tasks)));
    beat
}

/// Returns whether the pod was confirmed, and the seconds until its patience had ended.
async fn wait(own: &Arc<Agent>) -> (bool, u64) {
    let started = Instant::now();
    let Withdrawal { confirmed, mut patience, .. } = own.withdrawn(&pod("web")).unwrap();
    let is_confirmed = tokio::select! { biased;
        _ = confirmed => true,
        () = &mut patience => false,
    };
    if is_confirmed {
        patience.await;
    }
    (is_confirmed, started.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn a_pod_waits_longer_only_for_a_node_that_is_behind() {
    // Each row has the other node's first report, the time of the one that frees the pod, and the
    // outcome. Connections get at least a second after a late confirmation.
    for (first, freed_millis, expected) in [
        (report(7, false), 0, (true, 2)),
        (report(6, false), 500, (true, 2)),
        (report(6, false), 1_500, (true, 3)),
        (report(6, false), 7_500, (true, 9)),
        (report(6, false), 20_000, (false, 12)),
        (report(7, true), 20_000, (false, 2)),
        (report(0, false), 20_000, (false, 2)),
        (None, 20_000, (false, 2)),
    ] {
        let server = Server::new(TwoNodes);
        let own = agent(0);
        let _beat = attach(&own, &server);
        let mut other = reporting(&server, "b", first.clone()).await;
        let freeing = async {
            sleep(Duration::from_millis(freed_millis)).await;
            send(&mut other, report(7, false)).await;
        };
        let (outcome, ()) = tokio::join!(wait(&own), freeing);
        assert_eq!(outcome, expected, "{first:?}, {freed_millis} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stays_behind_delays_only_the_first_pods_and_hides_no_other() {
    let server = Server::new(TwoNodes);
    let own = agent(0);
    let _beat = attach(&own, &server);
    let _stuck = reporting(&server, "stuck", report(4, false)).await;
    let mut other = reporting(&server, "b", report(5, false)).await;
    assert_eq!([wait(&own).await, wait(&own).await], [(false, 12), (false, 2)]);
    send(&mut other, report(6, false)).await;
    let loss = async {
        sleep(Duration::from_millis(3_500)).await;
        drop(other);
    };
    assert_eq!(tokio::join!(wait(&own), loss).0, (false, 5));
}

#[tokio::test(start_paused = true)]
async fn a_pod_waits_for_late_slices_that_list_it_while_a_server_answers() {
    for (listed_uid, has_server, expected) in
        [("1", true, (true, 6)), ("1", false, (false, 2)), ("2", true, (false, 2))]
    {
        let server = Server::new(TwoNodes);
        let own = agent(0);
        let mut earlier = slice(listed_uid, true, false);
        earlier.metadata.resource_version = Some("6".to_owned());
        own.slices.apply(earlier, 6);
        let _beat = has_server.then(|| attach(&own, &server));
        let _other = reporting(&server, "b", report(7, false)).await;
        let writing = async {
            sleep(Duration::from_millis(4_500)).await;
            own.slices.apply(slice("1", false, true), 7);
        };
        assert_eq!(tokio::join!(wait(&own), writing).0, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_cluster_asks_without_waiting_for_a_heartbeat() {
    let server = Server::new(TwoNodes);
    let own = agent(0);
    own.size.set(2_500);
    let _beat = attach(&own, &server);
    let _other = reporting(&server, "b", report(6, false)).await;
    assert_eq!(wait(&own).await, (false, 16));
}
