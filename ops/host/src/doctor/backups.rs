//! Checks the destination of backups from each server, and the age of each claim's last backup.

use std::time::Duration;

use anyhow::Result;
use futures::future::join_all;
use http::Method;
use jiff::Timestamp;
use kontiki_command::{
    object::{items, text},
    render::{age, some_of},
    session::{Accept, ConnectionArguments},
};
use kontiki_json::{Value, json};
use kontiki_membership::join::wire::MemberStatusList;
use kontiki_routes::paths::{BACKUP_PROBE_PATH, BACKUP_RUNS_PATH};
use kontiki_transfer::state::{Activity, Saved};

use super::report::Finding;

/// How long a backup may take beyond two intervals.
const GRACE: Duration = Duration::from_secs(15 * 60);

/// `None` if no server has a destination. Servers that do not answer are left to other checks.
pub(super) async fn check(
    flags: &ConnectionArguments,
    members: &MemberStatusList,
    now: Timestamp,
) -> Result<Option<Vec<Finding>>> {
    let mut servers = Vec::new();
    for status in members.members.iter().filter(|status| status.reachable) {
        let member = &status.member;
        if member.witness_address.is_none() {
            servers.push((member.name.as_str(), flags.with_server(&member.api_address).open()?));
        }
    }
    if servers.is_empty() {
        return Ok(None);
    }
    let token = Timestamp::now().subsec_nanosecond().unsigned_abs();
    let probe = async |index: usize, step: Value| {
        let (name, session) = &servers[index];
        let reply = session.send(Method::POST, BACKUP_PROBE_PATH, "application/json", &step).await;
        reply.ok().map(|reply| (*name, reply))
    };
    let written = probe(0, json!({"write": token})).await;
    let read = join_all((0..servers.len()).map(|index| probe(index, json!({"read": token})))).await;
    probe(0, json!({"remove": token})).await;
    let mut replies: Vec<_> = read.into_iter().flatten().collect();
    replies.extend(written.filter(|(_, reply)| !reply["error"].is_null()));
    if replies.iter().all(|(_, reply)| reply["destination"].is_null()) {
        return Ok(None);
    }
    let mut findings = destinations(&replies);
    for (_, session) in &servers {
        if let Ok(overview) = session.get(BACKUP_RUNS_PATH, Accept::Json).await {
            findings.extend(claims(&overview, now));
            break;
        }
    }
    Ok(Some(findings))
}

fn destinations(replies: &[(&str, Value)]) -> Vec<Finding> {
    let having = |field: &str, value: Option<bool>| -> Vec<&str> {
        let expected = value.map_or(Value::Null, Value::Bool);
        replies.iter().filter(|(_, reply)| reply[field] == expected).map(|one| one.0).collect()
    };
    // Backups of the state alone work without the right to read, and with a folder on each server.
    let has_volumes = !having("volumes", Some(true)).is_empty();
    let severity = if has_volumes { Finding::error } else { Finding::warning };
    let mut findings = Vec::new();
    for (server, reply) in replies {
        if let Some(error) = reply["error"].as_str() {
            findings.push(severity(
                format!("server {server} cannot use {}: {error}", text(&reply["destination"])),
                "check its access; a bucket's key also needs s3:GetObject",
            ));
        }
    }
    let same = "give all servers the same --backup-* flags";
    let mount = "mount one network file system there on all servers, or use a bucket";
    let is_written = !having("found", Some(true)).is_empty();
    for (applies, servers, what, remedy) in [
        (true, having("destination", None), "backups have no destination on", same),
        (has_volumes, having("volumes", Some(false)), "volumes are not backed up by", same),
        (is_written, having("found", Some(false)), "the backup folder is not shared with", mount),
    ] {
        if applies && !servers.is_empty() {
            findings.push(severity(format!("{what} {}", some_of(&servers)), remedy));
        }
    }
    findings
}

fn claims(overview: &Value, now: Timestamp) -> Vec<Finding> {
    let interval = overview["intervalSeconds"].as_i64().unwrap_or_default();
    let limit = 2 * interval + GRACE.as_secs().cast_signed();
    let is_old = |time: Timestamp| now.as_second() - time.as_second() > limit;
    let (mut old, mut failed) = (Vec::new(), Vec::new());
    for claim in items(&overview["claims"]) {
        let name = format!("{}/{}", text(&claim["namespace"]), text(&claim["claim"]));
        match kontiki_json::from_value::<Saved>(claim["last"].clone()) {
            Ok(last) if is_old(last.time) => old.push(format!("{name} ({})", age(last.time, now))),
            Err(_) if text(&claim["created"]).parse().is_ok_and(is_old) => {
                old.push(format!("{name} (never)"));
            }
            _ => {}
        }
        let activity = kontiki_json::from_value::<Activity>(claim["activity"].clone());
        if let Ok(Activity { name: work, error: Some(error), .. }) = activity {
            failed.push(format!("{name} ({work}: {error})"));
        }
    }
    let remedy = "see `kontiki backup list` and the claim's events; then run `kontiki backup now`";
    [("the last backup is too old", old), ("work on a volume has failed", failed)]
        .into_iter()
        .filter(|(_, names)| !names.is_empty())
        .map(|(what, names)| Finding::warning(format!("{what}: {}", some_of(&names)), remedy))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{super::report::lines, *};

    #[test]
    fn every_server_must_reach_the_same_destination() {
        for (volumes, field, value, expected) in [
            (true, "found", json!(true), ""),
            (true, "found", json!(false), "error: the backup folder is not shared with b"),
            (false, "found", json!(false), "warning: the backup folder is not shared with b"),
            (true, "error", json!("denied"), "error: server b cannot use /b: denied"),
            (true, "volumes", json!(false), "error: volumes are not backed up by b"),
            (false, "destination", Value::Null, "warning: backups have no destination on b"),
        ] {
            let first = json!({"destination": "/b", "volumes": volumes, "found": true});
            let mut second = first.clone();
            second[field] = value;
            assert_eq!(lines(&destinations(&[("a", first), ("b", second)])), expected);
        }
    }

    #[test]
    fn a_claim_has_two_intervals_for_its_backup() {
        let (old, recent) = ("2026-01-01T00:00:00Z", "2026-01-01T10:00:00Z");
        let saved =
            |time: &str| json!({"repository": "r", "snapshot": "s", "time": time, "size": 1});
        for (created, last, expected) in [
            (recent, Value::Null, ""),
            (old, saved(recent), ""),
            (old, Value::Null, "warning: the last backup is too old: shop/db (never)"),
            (old, saved(old), "warning: the last backup is too old: shop/db (12h)"),
        ] {
            let claim =
                json!({"namespace": "shop", "claim": "db", "created": created, "last": last});
            let overview = json!({"intervalSeconds": 3600, "claims": [claim]});
            assert_eq!(
                lines(&claims(&overview, "2026-01-01T12:00:00Z".parse().unwrap())),
                expected
            );
        }
    }
}
