//! `kontiki rotate status`.

use anyhow::Result;
use clap::{Args, ValueEnum};
use kontiki_command::{
    render::{columns, yaml},
    session::ConnectionArguments,
};
use kontiki_pki::keyring::Progress;

use super::steps::{overview, time};
use crate::join::{
    pin::head,
    wire::rotation::{Encryption, HostState, Overview},
};

#[derive(Args, Debug)]
pub(super) struct Arguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// How to print
    #[arg(short, long, value_enum)]
    output: Option<Format>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Json,
    Yaml,
}

pub(super) async fn run(arguments: Arguments) -> Result<()> {
    let session = arguments.connection.open()?;
    let overview = overview(&session).await?;
    let text = match arguments.output {
        Some(Format::Json) => format!("{:#}\n", kontiki_json::to_value(&overview)?),
        Some(Format::Yaml) => yaml(&kontiki_json::to_value(&overview)?)?,
        None => format!("{}\n{}", columns(&keys(&overview)), columns(&hosts(&overview))),
    };
    session.output.data(&text)
}

fn line(cells: [&str; 4]) -> Vec<String> {
    cells.map(str::to_owned).to_vec()
}

fn keys(overview: &Overview) -> Vec<Vec<String>> {
    let mut lines = vec![line(["KEY", "ID", "EXPIRES", "STATE"])];
    for authority in &overview.authorities {
        let (name, expires) = (format!("{} CA", authority.name), time(authority.expires));
        let state = if authority.signs { "in use" } else { "trusted until it is retired" };
        lines.push(line([&name, head(&authority.hash), &expires, state]));
    }
    for (index, key) in overview.service_account_keys.iter().enumerate() {
        let state = match key.unused_from {
            _ if index == 0 => "in use".to_owned(),
            Some(from) => format!("accepted; can be retired from {}", time(from)),
            None => "not in use yet; run `kontiki rotate service-account-key` again".to_owned(),
        };
        lines.push(line(["service accounts", head(&key.id), "-", &state]));
    }
    let Some(Encryption { keys, progress }) = &overview.encryption else {
        lines.push(line(["encryption", "-", "-", "off"]));
        return lines;
    };
    for (index, key) in keys.iter().rev().enumerate() {
        let state = match (index, progress) {
            (0, Progress::Rewriting) => "in use; Secrets are being rewritten".to_owned(),
            (0, Progress::AwaitingCompaction { revision }) => {
                format!("in use; history before revision {revision} is not compacted yet")
            }
            (0, Progress::Done { .. }) => "in use".to_owned(),
            (_, Progress::Rewriting) => "needed for Secrets".to_owned(),
            _ => "needed for history".to_owned(),
        };
        lines.push(line(["encryption", &key.to_string(), "-", &state]));
    }
    lines
}

fn hosts(overview: &Overview) -> Vec<Vec<String>> {
    let mut lines = vec![line(["HOST", "ROLE", "CERTIFICATES EXPIRE", "STATE"])];
    for host in &overview.hosts {
        let reason = host.reason.as_deref().unwrap_or_default();
        let state = match host.state {
            HostState::Current => "current".to_owned(),
            HostState::Updating => format!("updating: {reason}"),
            HostState::Behind => format!("behind: {reason}"),
        };
        let expires = host.expires.map_or_else(|| "<unknown>".to_owned(), time);
        let role = if host.server { "server" } else { "agent" };
        lines.push(line([&host.name, role, &expires, &state]));
    }
    lines
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use kontiki_json::json;

    use super::*;

    #[test]
    fn tables_say_what_each_old_key_waits_for() {
        let overview = json!({
            "authorities": [
                {"name": "cluster", "hash": "0b".repeat(32), "expires": 2_100_000_000, "signs": true},
                {"name": "cluster", "hash": "0a".repeat(32), "expires": 2_000_000_000, "signs": false},
            ],
            "serviceAccountKeys": [{"id": "new"}, {"id": "old", "unusedFrom": 1_800_000_000}],
            "encryption": {"keys": [1, 2], "phase": "awaitingCompaction", "revision": 90},
            "hosts": [
                {"name": "s1", "server": true, "expires": 1_830_000_000, "state": "current"},
                {"name": "w1", "server": false, "state": "behind", "reason": "its Node is not ready"},
            ],
        });
        let overview: Overview = kontiki_json::from_value(overview).unwrap();
        expect![[r#"
            KEY                ID             EXPIRES                STATE
            cluster CA         0b0b0b0b0b0b   2036-07-18T13:20:00Z   in use
            cluster CA         0a0a0a0a0a0a   2033-05-18T03:33:20Z   trusted until it is retired
            service accounts   new            -                      in use
            service accounts   old            -                      accepted; can be retired from 2027-01-15T08:00:00Z
            encryption         2              -                      in use; history before revision 90 is not compacted yet
            encryption         1              -                      needed for history
            HOST   ROLE     CERTIFICATES EXPIRE    STATE
            s1     server   2027-12-28T13:20:00Z   current
            w1     agent    <unknown>              behind: its Node is not ready
        "#]].assert_eq(&(columns(&keys(&overview)) + &columns(&hosts(&overview))));
    }
}
