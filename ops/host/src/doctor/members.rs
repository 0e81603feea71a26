//! Judges the members of the store, and the metrics and clocks of the servers.

use std::collections::BTreeMap;

use kontiki_membership::join::wire::{MemberStatus, MemberStatusList};

use super::{files::FSYNC_MAX, report::Finding};

/// The largest lag, in log entries, that is normal for a member under load.
const LAG_MAX: u64 = 5000;
/// Seconds by which clocks may differ. From a minute on, tokens are refused.
pub(super) const SKEW_MAX: i64 = 5;
const SKEW_OF_TOKENS: i64 = 60;

pub(super) fn findings(list: &MemberStatusList) -> Vec<Finding> {
    let voters: Vec<&MemberStatus> =
        list.members.iter().filter(|status| status.member.voter).collect();
    let (up, all) = (voters.iter().filter(|status| status.reachable).count(), voters.len());
    let mut findings = Vec::new();
    if up <= all / 2 {
        findings.push(Finding::error(
            format!("only {up} of {all} voters are reachable, which is no majority: nothing can be written"),
            "start the other servers; if they are lost for good, run `kontiki recover` on a remaining one",
        ));
    } else if voters.iter().filter(|status| status.is_healthy()).count() <= all / 2 {
        findings.push(Finding::error(
            "no majority of the voters keeps up: nothing can be written",
            "repair the other servers; if that fails, run `kontiki recover` on the one with the least lag",
        ));
    } else if !list.members.iter().any(|status| status.leader) {
        findings.push(Finding::error(
            "there is no leader",
            "if that lasts, check the network between the servers",
        ));
    } else if all % 2 == 0 {
        findings.push(Finding::warning(
            format!("{all} voters tolerate no more failures than {}", all - 1),
            "add a server, or remove one",
        ));
    }
    let mut releases: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for MemberStatus { member, problem, report, stalled, .. } in &list.members {
        let name = &member.name;
        let Some(report) = report else {
            findings.push(Finding::error(
                format!("member {name} is not reachable: {}", problem.as_deref().unwrap_or_default()),
                format!("run `kontiki doctor` on it, and check its power and network; if it is gone for good: kontiki member remove {name}"),
            ));
            continue;
        };
        releases.entry(&report.release).or_default().push(name);
        if *stalled {
            findings.push(Finding::error(
                format!("member {name} is behind and does not catch up"),
                "unless it is receiving a snapshot, check its log, disk and network; if its disk was set back, stop it, delete its folder `store`, and start it",
            ));
        } else if report.lag > LAG_MAX {
            let message = format!("member {name} is {} entries behind", report.lag);
            findings.push(Finding::warning(
                message,
                "if it does not catch up, check its disk and network",
            ));
        }
    }
    if releases.len() > 1 {
        let each: Vec<String> = releases
            .iter()
            .map(|(release, names)| format!("{release} ({})", names.join(", ")))
            .collect();
        findings.push(Finding::warning(
            format!("servers run different releases: {}", each.join(", ")),
            "finish the upgrade",
        ));
    }
    findings
}

/// The alarms in a server's metrics.
pub(super) fn alarms(server: &str, metrics: &str) -> Vec<Finding> {
    let value = |name: &str| {
        let text = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        text.and_then(|text| text.parse::<f64>().ok()).unwrap_or_default()
    };
    let replace = "it joins again by itself when the others have a majority; its log says why not";
    let fsync = value("kontiki_store_fsync_p99_seconds");
    let alarms = [
        (
            value("kontiki_store_disk_full") > 0.0,
            Finding::error(format!("the disk of server {server} is full"), "free space on it"),
        ),
        (
            value("kontiki_store_corrupt") > 0.0,
            Finding::error(
                format!("the data of server {server} differs from the majority's"),
                replace,
            ),
        ),
        (
            value("kontiki_store_hash_mismatch_total") > 0.0,
            Finding::warning(
                format!("server {server} has found members with different data"),
                "its log names them",
            ),
        ),
        (
            fsync > FSYNC_MAX.as_secs_f64(),
            Finding::warning(
                format!(
                    "the disk of server {server} is slow: fsyncs take up to {:.0} ms",
                    fsync * 1e3
                ),
                "put its data folder on a faster disk, or stop what else uses it",
            ),
        ),
    ];
    alarms.into_iter().filter_map(|(is_raised, finding)| is_raised.then_some(finding)).collect()
}

/// `skew` is the seconds by which a server's clock is ahead of this host's.
pub(super) fn clock(server: &str, skew: i64) -> Option<Finding> {
    let direction = if skew > 0 { "ahead of" } else { "behind" };
    let message =
        format!("the clock of server {server} is {} s {direction} this host's", skew.abs());
    let remedy = "synchronize the clocks of all hosts: timedatectl set-ntp true";
    match skew.abs() {
        ..=SKEW_MAX => None,
        SKEW_OF_TOKENS.. => Some(Finding::error(message, remedy)),
        _ => Some(Finding::warning(message, remedy)),
    }
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::{super::report::lines, *};

    /// Members `a`, `b`, ...: `Leader`, `voter`, `learner`, `down`, `behind`, `stalled` or `newer`.
    fn list(roles: &str) -> MemberStatusList {
        let member = |(name, role): (char, &str)| {
            let mut status = json!({
                "id": "1", "name": name, "peerAddress": "", "apiAddress": "", "voter": role != "learner",
                "leader": role == "Leader", "reachable": role != "down", "problem": "refused",
                "release": if role == "newer" { "2" } else { "1" }, "version": 1, "term": 1,
                "appliedIndex": 1, "revision": 1, "databaseBytes": 1, "stalled": role == "stalled",
            });
            if role != "down" {
                status["lag"] = json!(if role == "behind" { 9000 } else { 0 });
            }
            status
        };
        let members: Vec<_> = ('a'..).zip(roles.split(' ')).map(member).collect();
        kontiki_json::from_value(json!({"clusterVersion": 1, "members": members})).unwrap()
    }

    #[test]
    fn members_need_a_majority_a_leader_and_one_release() {
        for (roles, expected) in [
            ("Leader", ""),
            ("Leader learner", ""),
            ("Leader voter voter", ""),
            ("Leader voter", "warning: 2 voters tolerate no more failures than 1"),
            ("voter voter voter", "error: there is no leader"),
            ("Leader voter down", "error: member c is not reachable: refused"),
            (
                "voter down",
                "error: only 1 of 2 voters are reachable, which is no majority: nothing can be written\n\
                 error: member b is not reachable: refused",
            ),
            ("Leader voter behind", "warning: member c is 9000 entries behind"),
            ("Leader voter stalled", "error: member c is behind and does not catch up"),
            (
                "Leader stalled",
                "error: no majority of the voters keeps up: nothing can be written\n\
                 error: member b is behind and does not catch up",
            ),
            ("Leader newer voter", "warning: servers run different releases: 1 (a, c), 2 (b)"),
        ] {
            assert_eq!(lines(&findings(&list(roles))), expected, "{roles}");
        }
    }

    #[test]
    fn alarms_come_from_metrics() {
        for (metrics, expected) in [
            (
                "# HELP kontiki_store_disk_full 1\nkontiki_store_disk_full 0\nkontiki_store_corrupt_x 1",
                "",
            ),
            ("kontiki_store_disk_full 1", "error: the disk of server a is full"),
            ("kontiki_store_corrupt 1", "error: the data of server a differs from the majority's"),
            (
                "kontiki_store_fsync_p99_seconds 0.5",
                "warning: the disk of server a is slow: fsyncs take up to 500 ms",
            ),
        ] {
            assert_eq!(lines(&alarms("a", metrics)), expected);
        }
    }

    #[test]
    fn clocks_may_differ_by_seconds() {
        for (skew, expected) in [
            (-5, ""),
            (6, "warning: the clock of server a is 6 s ahead of this host's"),
            (-60, "error: the clock of server a is 60 s behind this host's"),
        ] {
            assert_eq!(lines(clock("a", skew).as_slice()), expected);
        }
    }
}
