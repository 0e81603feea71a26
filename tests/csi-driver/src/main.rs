//! `kontiki-csi-driver --directory DIRECTORY`: the driver as a program, for tests on whole clusters.

use std::{io::Write, process::ExitCode};

use clap::Parser;
use kontiki_csi_driver::{Driver, Fault, Options};
use tokio::signal::unix::{SignalKind, signal};

/// A CSI driver for tests.
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    options: Options,
    /// Makes the next call fail: `CALL:exit`, `CALL:late=SECONDS` or `CALL:error=CODE`.
    #[arg(long = "fault", value_name = "FAULT", value_parser = parse_fault)]
    faults: Vec<(String, Fault)>,
}

fn parse_fault(text: &str) -> Result<(String, Fault), String> {
    let (call, fault) = text.split_once(':').ok_or("a fault is CALL:FAULT")?;
    Ok((call.to_owned(), fault.parse()?))
}

#[tokio::main]
async fn main() -> ExitCode {
    let Arguments { options, faults } = Arguments::parse();
    let driver = Driver::new(options);
    for (call, fault) in faults {
        driver.faults().add(&call, fault);
    }
    let ended = async {
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! { biased;
            _ = terminate.recv() => Ok(()),
            outcome = driver.serve() => outcome,
        }
    };
    match ended.await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "kontiki-csi-driver: {error}");
            ExitCode::FAILURE
        }
    }
}
