//! Checks the destination of backups from each server, and the age of each claim's last backup.

mod coverage;

use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;
use futures::future::{join, join_all};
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

pub(super) use self::coverage::Coverage;
use super::report::Finding;

/// A backup is overdue when it is older than two backup intervals plus this grace period.
const GRACE: Duration = Duration::from_secs(15 * 60);

/// How long a claim's backup may stay unverified.
const UNVERIFIED_MAX: Duration = Duration::from_hours(30 * 24);

/// Each server's name and its response to one probe step.
type Replies<'a> = [(&'a str, Value)];

/// Checks backups. Returns `None` if no server is reachable, or if no server has a destination and
/// no claim needs one. Other checks report servers that do not respond.
pub(super) async fn check(
    flags: &ConnectionArguments,
    members: &MemberStatusList,
    coverage: &Coverage,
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
    let probe_all = async |step: Value| -> Vec<_> {
        let replies = join_all((0..servers.len()).map(|index| probe(index, step.clone()))).await;
        replies.into_iter().flatten().collect()
    };
    let written = probe(0, json!({"write": token})).await;
    // Computing a fingerprint takes 64 MiB, so it is skipped if there is only one server.
    let fingerprints =
        async { if servers.len() > 1 { probe_all(json!("passphrase")).await } else { Vec::new() } };
    let (mut replies, fingerprints) = join(probe_all(json!({"read": token})), fingerprints).await;
    probe(0, json!({"remove": token})).await;
    let uncovered = coverage.findings(&replies);
    if replies.iter().all(|(_, reply)| reply["destination"].is_null()) {
        return Ok((!uncovered.is_empty()).then_some(uncovered));
    }
    if replies.iter().all(|(_, reply)| reply["error"].is_null()) {
        replies.extend(written.filter(|(_, reply)| !reply["error"].is_null()));
    }
    let mut findings = destinations(&replies);
    findings.extend(passphrases(&fingerprints));
    findings.extend(uncovered);
    for (_, session) in &servers {
        if let Ok(overview) = session.get(BACKUP_RUNS_PATH, Accept::Json).await {
            findings.extend(claims(&overview, now));
            findings.extend(verification(&overview, now));
            break;
        }
    }
    Ok(Some(findings))
}

fn destinations(replies: &Replies<'_>) -> Vec<Finding> {
    let having = |field: &str, value: Option<bool>| -> Vec<&str> {
        let expected = value.map_or(Value::Null, Value::Bool);
        replies.iter().filter(|(_, reply)| reply[field] == expected).map(|entry| entry.0).collect()
    };
    // These problems are errors only with volume backups. State backups need neither read access
    // nor a shared destination.
    let has_volumes = !having("volumes", Some(true)).is_empty();
    let severity = if has_volumes { Finding::error } else { Finding::warning };
    let mut findings = Vec::new();
    for (server, reply) in replies {
        if let Some(error) = reply["error"].as_str() {
            findings.push(severity(
                format!("server {server} cannot use {}: {error}", text(&reply["destination"])),
                "repair that; a server needs the rights to list, read, write and delete there",
            ));
        }
    }
    let same = "give all servers the same --backup-* flags";
    let mount = "mount one network file system there on all servers, or use a bucket";
    let is_written = !having("found", Some(true)).is_empty();
    let is_encrypted = !having("encryptsState", Some(true)).is_empty();
    for (applies, servers, what, remedy) in [
        (is_encrypted, having("encryptsState", Some(false)), "the state is not encrypted by", same),
        (true, having("destination", None), "backups have no destination on", same),
        (has_volumes, having("volumes", Some(false)), "volumes are not backed up by", same),
        (is_written, having("found", Some(false)), "the backup folder is not shared with", mount),
    ] {
        if applies && !servers.is_empty() {
            findings.push(severity(format!("{what} {}", some_of(&servers)), remedy));
        }
    }
    // Servers may have mounted one shared folder at different paths.
    let is_shared = having("found", Some(true)).len() == replies.len();
    let places = servers_by(replies, "destination");
    if places.len() > 1 && !is_shared {
        let place =
            |(place, servers): (&&str, &Vec<&str>)| format!("{place} on {}", some_of(servers));
        let places = places.iter().map(place).collect::<Vec<_>>().join("; ");
        findings.push(severity(format!("servers have different destinations: {places}"), same));
    }
    for (mistake, servers) in servers_by(replies, "passphraseMistake") {
        findings.push(Finding::warning(
            format!("on {}: {mistake}", some_of(&servers)),
            "until then a new destination gets no backups; keep the former file for existing ones",
        ));
    }
    findings.extend(hindrances(replies));
    for catalog in servers_by(replies, "lostCatalog").keys() {
        findings.push(Finding::warning(
            format!(
                "the catalog {catalog} is lost, so the volumes of that backup cannot be restored"
            ),
            "put the file back, or delete that backup's file if you need none of its data; until \
             then no data of volumes expires",
        ));
    }
    for (backup, servers) in servers_by(replies, "missing") {
        findings.push(severity(
            format!(
                "the last backup, {backup}, is not in the destination of {}",
                some_of(&servers)
            ),
            "check that its file system is mounted, or that --backup-s3-endpoint is right and no \
             rule of the bucket deletes objects; then run `kontiki backup now`",
        ));
    }
    findings
}

/// Returns the problems that keep backups from being taken or protected, whatever their
/// destination.
fn hindrances(replies: &Replies<'_>) -> Vec<Finding> {
    let any_has = |field: &str| replies.iter().any(|(_, reply)| reply[field] == true);
    let mut findings = Vec::new();
    if any_has("exposesSecrets") {
        findings.push(Finding::warning(
            "Secrets are readable in backups without the passphrase, since the cluster does not encrypt them",
            "remove `backup-encrypt-state: false`, or run `kontiki rotate encryption-key --compact`",
        ));
    }
    for backup in servers_by(replies, "abandoned").keys() {
        findings.push(Finding::error(
            format!("no backups are taken, since {backup} had a later revision than the store"),
            "the store was probably set back to an older disk; stop the server and run `kontiki \
             recover`, so that it gets a line of backups of its own. If a copy of this cluster wrote \
             that file, stop the copy and move its backups away instead",
        ));
    }
    findings
}

/// Compares the servers' passphrases. If they differ, a new leader would encrypt backups with a
/// passphrase that the user does not expect.
fn passphrases(replies: &Replies<'_>) -> Vec<Finding> {
    let remedy = "give all servers the same text in --backup-passphrase-file, and keep the other \
                  passphrases for the backups that were made with them";
    let mut findings = Vec::new();
    for (error, servers) in servers_by(replies, "error") {
        findings.push(Finding::error(format!("on {}: {error}", some_of(&servers)), remedy));
    }
    let fingerprints = servers_by(replies, "passphrase");
    if fingerprints.len() > 1 {
        let group = |(fingerprint, servers): (&&str, &Vec<&str>)| {
            let which = if fingerprint.is_empty() { "none" } else { "one" };
            format!("{which} on {}", some_of(servers))
        };
        let mut groups: Vec<String> = fingerprints.iter().map(group).collect();
        groups.sort();
        let message = format!("servers have different passphrases: {}", groups.join("; "));
        findings.push(Finding::error(message, remedy));
    }
    findings
}

/// Groups the servers by the text in `field` of their replies.
fn servers_by<'a>(replies: &'a Replies<'_>, field: &str) -> BTreeMap<&'a str, Vec<&'a str>> {
    let mut groups = BTreeMap::<_, Vec<&str>>::new();
    for (server, reply) in replies {
        if let Some(value) = reply[field].as_str() {
            groups.entry(value).or_default().push(server);
        }
    }
    groups
}

/// Whether a backup taken at `time` is older than two intervals plus the grace period.
fn is_overdue(overview: &Value, time: Timestamp, now: Timestamp) -> bool {
    let interval = overview["intervalSeconds"].as_i64().unwrap_or_default();
    now.as_second() - time.as_second() > 2 * interval + GRACE.as_secs().cast_signed()
}

fn verification(overview: &Value, now: Timestamp) -> Vec<Finding> {
    let mut findings = Vec::new();
    if overview["readOnly"] == true {
        findings.push(Finding::warning(
            "this cluster takes no backups, since it has --backup-read-only",
            "unless it is a rehearsal, remove that setting from all servers",
        ));
    }
    // Servers of 0.3.0 verify nothing, and a read-only server has no backups of its own to verify.
    if overview["readOnly"] != false {
        return findings;
    }
    let time = |value: &Value| text(value).parse::<Timestamp>().ok();
    if let Some(verified) = time(&overview["verified"])
        && is_overdue(overview, verified, now)
    {
        findings.push(Finding::warning(
            format!("a backup of the state was last verified {} ago", age(verified, now)),
            "run `kontiki backup now`, which says why",
        ));
    }
    let mut unverified = Vec::new();
    for claim in items(&overview["claims"]).iter().filter(|claim| !claim["last"].is_null()) {
        let verified = time(&claim["verified"]);
        let since = verified.or(time(&claim["created"])).unwrap_or(now);
        if now.duration_since(since).as_secs() > UNVERIFIED_MAX.as_secs().cast_signed() {
            let when = verified.map_or("never".to_owned(), |time| age(time, now));
            let name = format!("{}/{}", text(&claim["namespace"]), text(&claim["claim"]));
            unverified.push(format!("{name} ({when})"));
        }
    }
    if !unverified.is_empty() {
        findings.push(Finding::warning(
            format!("the backup was last verified too long ago: {}", some_of(&unverified)),
            "run `kontiki backup check --read-data`, or raise --backup-verify-budget",
        ));
    }
    findings
}

fn claims(overview: &Value, now: Timestamp) -> Vec<Finding> {
    let is_old = |time: Timestamp| is_overdue(overview, time, now);
    let mut old = Vec::new();
    let mut failed = Vec::new();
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
            (true, "destination", json!("/shared"), ""),
            (
                true,
                "missing",
                json!("x"),
                "error: the last backup, x, is not in the destination of b",
            ),
        ] {
            let first = json!({"destination": "/b", "volumes": volumes, "found": true});
            let mut second = first.clone();
            second[field] = value;
            assert_eq!(lines(&destinations(&[("a", first), ("b", second)])), expected);
        }
    }

    #[test]
    fn a_passphrase_alone_does_not_protect_secrets() {
        let replies = [("a", json!({"destination": "s3://b/", "exposesSecrets": true}))];
        assert!(
            lines(&destinations(&replies)).starts_with("warning: Secrets are readable in backups")
        );
    }

    #[test]
    fn every_server_must_encrypt_the_state_if_one_does() {
        let replies = [("a", true), ("b", false)].map(|(server, encrypts)| {
            (server, json!({"destination": "s3://b/", "encryptsState": encrypts}))
        });
        assert_eq!(lines(&destinations(&replies)), "warning: the state is not encrypted by b");
        assert_eq!(lines(&destinations(&replies[1..])), "");
    }

    #[test]
    fn buckets_are_compared_by_their_names() {
        let replies = [("a", "s3://b/x/"), ("b", "s3://b/y/"), ("c", "s3://b/x/")]
            .map(|(server, bucket)| (server, json!({"destination": bucket, "volumes": true})));
        let expected =
            "error: servers have different destinations: s3://b/x/ on a, c; s3://b/y/ on b";
        assert_eq!(lines(&destinations(&replies)), expected);
    }

    #[test]
    fn every_server_must_have_the_same_passphrase() {
        let different = "error: servers have different passphrases:";
        for (reply, expected) in [
            (json!({"passphrase": "01"}), String::new()),
            (json!({"passphrase": "00"}), format!("{different} one on a; one on b")),
            (json!({"passphrase": ""}), format!("{different} none on b; one on a")),
            (json!({"error": "cannot read"}), "error: on b: cannot read".to_owned()),
        ] {
            let replies = [("a", json!({"passphrase": "01"})), ("b", reply)];
            assert_eq!(lines(&passphrases(&replies)), expected);
        }
    }

    #[test]
    fn backups_that_were_not_read_back_are_named() {
        let old = "2026-01-01T00:00:00Z";
        let recent = "2026-03-01T11:00:00Z";
        for (state, created, data, expected) in [
            (recent, old, Some(recent), ""),
            (recent, recent, None, ""),
            (old, old, Some(recent), "warning: a backup of the state was last verified 59d ago"),
            (recent, old, None, "warning: the backup was last verified too long ago: a/b (never)"),
        ] {
            let claim = json!({
                "namespace": "a", "claim": "b", "last": {}, "created": created, "verified": data,
            });
            let overview = json!({
                "intervalSeconds": 3600, "readOnly": false, "verified": state, "claims": [claim],
            });
            let now = "2026-03-01T12:00:00Z".parse().unwrap();
            assert_eq!(lines(&verification(&overview, now)), expected);
        }
    }

    #[test]
    fn a_claim_has_two_intervals_for_its_backup() {
        let old = "2026-01-01T00:00:00Z";
        let recent = "2026-01-01T10:00:00Z";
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
