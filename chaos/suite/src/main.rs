//! `kontiki-chaos`: injects faults into a real cluster and checks what its clients observed.
//!
//! ```text
//! scenario ─▶ run ─▶ faults ────▶ testbed ─▶ history ─▶ invariants ─▶ report
//!                 └▶ workloads ─┘
//! ```

mod alerts;
mod cleanup;
mod commands;
mod faults;
mod history;
mod invariants;
mod recovery;
mod report;
mod requirements;
mod run;
mod scenario;
mod testbed;
mod workloads;

use std::{io::Write, process::ExitCode};

use clap::Parser;

fn main() -> ExitCode {
    kontiki_base::tls::install_provider();
    match commands::Command::parse().execute() {
        Ok(verdict) => ExitCode::from(verdict as u8),
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "kontiki-chaos: {error:#}");
            ExitCode::from(report::Verdict::Incomplete as u8)
        }
    }
}
