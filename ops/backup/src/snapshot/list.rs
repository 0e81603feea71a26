//! `kontiki snapshot list`.

use anyhow::Result;
use clap::{Args, ValueEnum};
use jiff::Timestamp;
use kontiki_command::{
    render::{age, columns, yaml},
    session::{Accept, ConnectionArguments},
};
use kontiki_grpc::BACKUPS_PATH;
use kontiki_json::Value;

#[derive(Args, Debug)]
pub struct Arguments {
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
    let list = session.get(BACKUPS_PATH, Accept::Json).await?;
    match arguments.output {
        Some(Format::Json) => session.output.data(&format!("{list:#}\n")),
        Some(Format::Yaml) => session.output.data(&yaml(&list)?),
        None => {
            session.output.note(&summary(&list));
            session.output.data(&columns(&table(&list, Timestamp::now())))
        }
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn summary(list: &Value) -> String {
    let place = match text(&list["destination"]) {
        "" => "This server has no destination: see --backup-dir and --backup-s3-bucket. `kontiki \
               backup list` shows the snapshots on its own disk."
            .into(),
        destination => format!("Backups in {destination}, as {} sees it.", text(&list["server"])),
    };
    let last = &list["last"];
    if last.is_null() {
        return place;
    }
    let (name, server) = (text(&last["backup"]["name"]), text(&last["server"]));
    format!("{place}\nThe last one is {name}, written by {server}.")
}

fn table(list: &Value, now: Timestamp) -> Vec<Vec<String>> {
    let row = |backup: &Value| {
        let time = Timestamp::from_second(backup["time"].as_i64().unwrap_or_default());
        vec![
            text(&backup["name"]).to_owned(),
            backup["revision"].to_string(),
            backup["bytes"].to_string(),
            age(time.unwrap_or_default(), now),
        ]
    };
    let header = ["NAME", "REVISION", "BYTES", "AGE"].map(str::to_owned).to_vec();
    let rows = list["backups"].as_array().into_iter().flatten().map(row);
    std::iter::once(header).chain(rows).collect()
}
