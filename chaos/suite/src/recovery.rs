//! Whether everything works again, judged by what the workloads have observed. Pure.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};

use crate::history::{Api, History, Objects, Operation, Seconds, Workloads};

/// Consecutive requests that must succeed on each path, so that every endpoint has had one.
const SUCCESSES_MIN: usize = 12;

/// When the cluster worked again after `since`, or what does not work yet.
pub(crate) fn recovered(history: &History, since: Seconds) -> Result<Seconds> {
    let mut time = since;
    let recent = history.operations.iter().rev().take_while(|operation| operation.ended > since);
    let is_used = |api: &Api| history.workloads == Workloads::All || *api == Api::Etcd;
    for server in &history.servers {
        for api in Api::ALL.into_iter().filter(is_used) {
            let writes = recent.clone().filter(|o| o.api == api && o.server == *server);
            let mut writes = writes.filter(|operation| operation.request.is_write());
            let first = writes.clone().filter(|o| o.began > since && o.written().is_some()).last();
            let first = first.with_context(|| {
                let last = writes.next().map(|operation| &operation.outcome);
                format!("no write of {api:?} succeeds on {server}, the last: {last:?}")
            })?;
            time = time.max(first.ended);
        }
        let member = history.members.iter().rfind(|member| member.server == *server);
        ensure!(member.is_some_and(|m| m.at > since && !m.is_learner), "{server} is no voter");
    }
    watchers_have_caught_up(history, time)?;
    if history.workers.is_empty() {
        return Ok(time);
    }
    if history.has_partial_faults {
        time = time.max(nodes_recovered(history, since)?);
    }
    Ok(time.max(apps_recovered(history, since)?))
}

/// Returns the time from which all nodes have passed their health checks.
fn nodes_recovered(history: &History, since: Seconds) -> Result<Seconds> {
    history.workers.iter().try_fold(since, |time, node| {
        let samples = history.node_health.iter().rev().filter(|sample| sample.node == *node);
        let first = samples.take_while(|sample| sample.at > since && sample.is_healthy).last();
        Ok(time.max(first.with_context(|| format!("{node} fails port 10256"))?.at))
    })
}

/// Fails if a watcher lacks a write that was acknowledged by that time.
fn watchers_have_caught_up(history: &History, time: Seconds) -> Result<()> {
    let latest: BTreeMap<_, _> =
        history.watches.iter().map(|watch| (watch.watcher, watch)).collect();
    for api in Api::ALL {
        let writes = history.operations.iter().rev().filter(|o| o.api == api && o.ended <= time);
        let due = writes.filter_map(Operation::written).next().unwrap_or(0);
        for watch in latest.values().filter(|watch| watch.api == api) {
            let (server, at) = (&watch.server, watch.position());
            ensure!(at >= due, "a watch of {api:?} on {server} is at revision {at}, not at {due}");
        }
    }
    Ok(())
}

fn apps_recovered(history: &History, since: Seconds) -> Result<Seconds> {
    let workers = history.workers.len();
    all_ready(history.objects.last().context("pods were not listed")?, history)?;
    let lists = history.objects.iter().rev();
    let ready =
        lists.take_while(|objects| objects.at > since && all_ready(objects, history).is_ok());
    let mut time = ready.last().context("pods cannot be listed")?.at;
    ensure!(
        history.workloads == Workloads::Requests
            || history.records.last().is_some_and(|(at, _)| *at > since),
        "journal-0 does not respond"
    );
    let pool_paths = usize::from(history.has_partial_faults);
    ensure!(history.probes.len() == 2 * workers + pool_paths, "a client pod does not respond");
    for (path, probes) in &history.probes {
        let good = probes.iter().rev().take_while(|p| p.began > since && p.error.is_none()).count();
        let error = probes.iter().rev().find_map(|probe| probe.error.as_deref());
        ensure!(good >= SUCCESSES_MIN, "{path}: {}", error.unwrap_or("no response"));
        time = time.max(probes[probes.len() - good].ended);
    }
    Ok(time)
}

fn all_ready(objects: &Objects, history: &History) -> Result<()> {
    let workers = history.workers.len();
    let nodes = objects.nodes.iter().filter(|node| node.is_ready).count();
    ensure!(nodes == workers, "{nodes} of {workers} nodes are ready");
    if history.has_partial_faults {
        for node in &objects.nodes {
            ensure!(!node.is_impaired, "{} has the taint not-ready or disk-pressure", node.name);
        }
        // Only a node whose kubelet and runtime work again removes its deleted pods.
        for pod in &objects.pods {
            ensure!(!pod.is_deleting, "{} on {} is terminating", pod.name, pod.node);
        }
    }
    let pods = match history.workloads {
        Workloads::All => [2, 1, workers],
        Workloads::Requests => [workers, 0, 0],
        Workloads::Fenced => [workers, 1, 0],
    };
    for (app, wanted) in ["web", "journal", "client"].into_iter().zip(pods) {
        let ready = objects.ready(app).count();
        ensure!(ready == wanted, "{ready} of {wanted} pods of {app} are ready");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Member, Node, NodeHealth, Pod, Probe, text::parse};

    fn healthy() -> History {
        let mut history = parse("put a 7 -> 2; put a 8 -> 3; put a 9 -> 4; watch 1 -> 2:a=7");
        history.operations.iter_mut().zip(Api::ALL).for_each(|(write, api)| write.api = api);
        let pod = |app: &str| Pod { app: app.into(), is_ready: true, ..Pod::default() };
        let pods = ["web", "web", "journal", "client"].map(pod).into();
        let nodes = vec![Node { is_ready: true, ..Node::default() }];
        let probes = || (0..SUCCESSES_MIN).map(|_| Probe { began: 1.0, ended: 2.0, error: None });
        History {
            servers: vec!["s1".into()],
            workers: vec!["w1".into()],
            members: vec![Member { at: 1.0, server: "s1".into(), ..Member::default() }],
            objects: vec![Objects { at: 1.0, nodes, pods, services: vec![] }],
            probes: ["DNS", "NodePort"].map(|path| (path.into(), probes().collect())).into(),
            records: vec![(1.0, 1)],
            ..history
        }
    }

    #[test]
    fn after_a_partial_fault_nodes_have_to_do_their_work() {
        let mut history = History { has_partial_faults: true, ..healthy() };
        for (at, is_healthy, expected) in [
            (1.0, true, Some(1.0)),
            (2.0, false, None),
            (3.0, true, Some(3.0)),
            (4.0, true, Some(3.0)),
        ] {
            history.node_health.push(NodeHealth {
                at,
                node: "w1".into(),
                is_healthy,
                holds_address: false,
            });
            assert_eq!(nodes_recovered(&history, 0.5).ok(), expected);
        }
        let mut objects = history.objects[0].clone();
        all_ready(&objects, &history).unwrap();
        objects.pods.push(Pod { is_deleting: true, ..Pod::default() });
        assert!(all_ready(&objects, &history).unwrap_err().to_string().contains("terminating"));
        objects.nodes[0].is_impaired = true;
        assert!(all_ready(&objects, &history).unwrap_err().to_string().contains("not-ready"));
    }

    #[test]
    fn every_part_has_to_work() {
        assert_eq!(recovered(&healthy(), 0.5).unwrap(), 3.5);
        let check = |damage: fn(&mut History), expected: &str| {
            let mut history = healthy();
            damage(&mut history);
            let error = recovered(&history, 0.5).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        };
        check(|h| h.operations[1].began = 0.0, "no write of ConfigMaps");
        check(|h| h.members[0].is_learner = true, "s1 is no voter");
        check(|h| h.watches[0].deliveries.clear(), "at revision 1, not at 2");
        check(|h| h.objects[0].nodes[0].is_ready = false, "0 of 1 nodes");
        check(|h| h.objects[0].pods[0].is_ready = false, "1 of 2 pods of web");
        check(|h| h.objects[0].at = 0.0, "cannot be listed");
        check(|h| h.records.clear(), "journal-0");
        check(
            |h| h.probes.get_mut("DNS").unwrap()[3].error = Some("refused".into()),
            "DNS: refused",
        );
    }
}
