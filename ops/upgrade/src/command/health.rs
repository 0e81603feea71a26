//! Detects the health failures that stop an upgrade.

use anyhow::{Result, bail, ensure};
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_membership::join::wire::MemberStatusList;

use super::plan::Direction;

/// Fails unless the store can do without one member. A stalled member does not prevent its own going
/// back, because the new binary may be what stalls it. See [`needs_stalled_vote`] for the others.
pub(super) fn check_members(list: &MemberStatusList, direction: Direction) -> Result<()> {
    if let Some(lost) = list.members.iter().find(|one| !one.reachable) {
        let problem = lost.problem.as_deref().unwrap_or("no reason is known");
        bail!("the server {} is not reachable: {problem}", lost.member.name);
    }
    if direction == Direction::Forward
        && let Some(stalled) = list.members.iter().find(|status| status.stalled)
    {
        bail!("the server {} does not catch up; run `kontiki doctor`", stalled.member.name);
    }
    ensure!(list.members.iter().any(|one| one.leader), "the store has no leader");
    Ok(())
}

/// Whether the restart of this server has to wait, because the quorum would need a stalled one.
pub(super) fn needs_stalled_vote(list: &MemberStatusList, server: &str) -> bool {
    let stalled = || list.members.iter().filter(|status| status.stalled);
    let voters = || list.members.iter().filter(|status| status.member.voter);
    let remaining = voters().filter(|status| !status.stalled && status.member.name != server);
    stalled().any(|status| status.member.voter)
        && stalled().all(|status| status.member.name != server)
        && remaining.count() <= voters().count() / 2
}

/// Fails if a pod that was ready has been restarted or is not ready any more. Pods may also complete,
/// or be deleted.
pub(super) fn check_pods(before: &[Pod], now: &[Pod]) -> Result<()> {
    for pod in now.iter().filter(|pod| !pod.is_deleting() && !has_completed(pod)) {
        let was = before.iter().find(|was| was.uid() == pod.uid());
        let Some(was) = was.filter(|was| is_ready(was)) else { continue };
        let name = format!("{}/{}", pod.namespace(), pod.name());
        ensure!(restarts(pod) <= restarts(was), "the pod {name} was restarted");
        ensure!(is_ready(pod) || is_of_job(pod), "the pod {name} is not ready any more");
    }
    Ok(())
}

fn has_completed(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Succeeded"))
}

/// Whether the pod runs to completion, so that its containers may exit at any time.
fn is_of_job(pod: &Pod) -> bool {
    let policy = pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref());
    matches!(policy, Some("Never" | "OnFailure"))
}

fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

fn restarts(pod: &Pod) -> i32 {
    let lists = pod.status.iter().flat_map(|s| [&s.container_statuses, &s.init_container_statuses]);
    lists.flatten().flatten().map(|container| container.restart_count).sum()
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::{super::plan::tests::members, *};

    fn pod(facts: &str) -> Pod {
        let has = |word: &str| facts.split(' ').any(|fact| fact == word);
        let either = |word, yes, no| if has(word) { yes } else { no };
        Pod::from_value(json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {
                "namespace": "shop",
                "name": "web",
                "uid": either("replaced", "2", "1"),
                "deletionTimestamp": has("deleted").then_some("2030-01-01T00:00:00Z"),
            },
            "spec": {"containers": [], "restartPolicy": either("job", "Never", "Always")},
            "status": {
                "phase": either("completed", "Succeeded", "Running"),
                "conditions": [{"type": "Ready", "status": either("ready", "True", "False")}],
                "containerStatuses": [{"name": "web", "image": "", "imageID": "", "ready": true,
                    "restartCount": i32::from(has("restarted"))}],
            },
        }))
        .unwrap()
    }

    #[test]
    fn only_pods_that_were_well_show_harm() {
        for (before, now, failure) in [
            ("ready", "ready", ""),
            ("ready restarted", "ready restarted", ""),
            ("ready", "ready restarted", "the pod shop/web was restarted"),
            ("ready", "", "the pod shop/web is not ready any more"),
            ("", "restarted", ""),
            ("ready", "deleted", ""),
            ("ready", "completed", ""),
            ("ready", "replaced", ""),
            ("ready job", "job", ""),
        ] {
            let found =
                check_pods(&[pod(before)], &[pod(now)]).err().map(|failure| failure.to_string());
            assert_eq!(found.unwrap_or_default(), failure, "{before} -> {now}");
        }
    }

    #[test]
    fn only_a_stalled_server_restarts_while_one_is_stalled() {
        let names = ["s1", "s2", "s3"];
        let mut list = members(&names);
        assert_eq!(names.map(|name| needs_stalled_vote(&list, name)), [false; 3]);
        list.members[2].stalled = true;
        assert_eq!(names.map(|name| needs_stalled_vote(&list, name)), [true, true, false]);
        list.members.extend(members(&["s4", "s5"]).members);
        assert_eq!(names.map(|name| needs_stalled_vote(&list, name)), [false; 3]);
    }

    #[test]
    fn all_members_have_to_respond_and_one_to_lead() {
        let mut list = members(&["s1", "s2", "s3"]);
        check_members(&list, Direction::Forward).unwrap();
        list.members[0].leader = false;
        assert_eq!(
            check_members(&list, Direction::Forward).unwrap_err().to_string(),
            "the store has no leader"
        );
        list.members[1].stalled = true;
        assert!(
            check_members(&list, Direction::Forward)
                .unwrap_err()
                .to_string()
                .contains("s2 does not catch up")
        );
        list.members[0].leader = true;
        check_members(&list, Direction::Back).unwrap();
        list.members[2].reachable = false;
        assert!(
            check_members(&list, Direction::Forward)
                .unwrap_err()
                .to_string()
                .contains("s3 is not reachable")
        );
    }
}
