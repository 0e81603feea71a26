//! `kontiki support`: an archive of logs, metrics, settings and objects for a bug report.
//!
//! Nothing that holds secrets by design is read, or it is masked by its field. All text then passes
//! one filter for known tokens and for the forms of secrets ([`redact`]).

mod archive;
mod cluster;
mod host;
mod redact;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use anyhow::Result;
use clap::Args;
use jiff::Timestamp;
use kontiki_command::{block_on, output::Output, parse_duration, render::count};

use self::{archive::Archive, redact::Redactor};
use super::{doctor, doctor::Subject};

#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    subject: Subject,
    /// The archive, which must not exist [default: kontiki-support-TIME.tar.gz]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// How far the journal is read back
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "24h")]
    since: Duration,
    /// More logs to add
    #[arg(long, value_name = "FILE")]
    log_file: Vec<PathBuf>,
    /// Time after which nothing more is collected
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "2m")]
    timeout: Duration,
}

pub fn run(arguments: Arguments) -> Result<ExitCode> {
    block_on(pack(arguments)).map(|()| ExitCode::SUCCESS)
}

async fn pack(arguments: Arguments) -> Result<()> {
    let name = format!("kontiki-support-{}", Timestamp::now().strftime("%Y%m%d-%H%M%S"));
    let path = arguments.output.clone().unwrap_or_else(|| format!("{name}.tar.gz").into());
    let mut archive = Archive::create(&path, &name, arguments.timeout)?;
    let environment = arguments.subject.find(archive.step_timeout()).await;
    let installation = environment.host.as_ref().and_then(|host| host.as_ref().ok());
    if let Some(installation) = installation.cloned() {
        let known = doctor::on_thread(archive.step_timeout(), move || host::secrets(&installation));
        archive.redactor = Redactor::new(known.await?);
    }
    archive.add("version.txt", Ok(format!("{}\n", kontiki_api::GIT_VERSION)))?;
    let report = environment.examine(None, archive.step_timeout()).await;
    archive.add("doctor.txt", Ok(report.render(true)))?;
    archive.add_json("doctor.json", Ok(kontiki_json::to_value(&report)?))?;
    if environment.host.is_some() {
        Box::pin(host::collect(&mut archive, installation.map(|host| &**host), arguments.since))
            .await?;
    }
    for (index, file) in arguments.log_file.iter().enumerate() {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        host::add_file(&mut archive, &format!("logs/{}-{name}", index + 1), file).await?;
    }
    Box::pin(cluster::collect(&mut archive, &environment.connection)).await?;
    let (files, missing) = archive.finish()?;
    let missing = if missing == 0 {
        String::new()
    } else {
        format!("; index.txt says why {missing} more are missing")
    };
    Output.note(&format!(
        "{}{missing}. It has names and addresses: read it before you share it.",
        count(files, "file")
    ));
    Output.line(&path.display().to_string())
}
