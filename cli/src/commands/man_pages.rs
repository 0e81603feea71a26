//! `kontiki man-pages DIRECTORY`: one page for each command.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, CommandFactory};

#[derive(Args, Debug)]
pub(crate) struct Arguments {
    /// Folder for the pages, one for each command
    #[arg(id = "folder", value_name = "FOLDER")]
    directory: PathBuf,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    std::fs::create_dir_all(&arguments.directory)
        .and_then(|()| clap_mangen::generate_to(super::Arguments::command(), &arguments.directory))
        .with_context(|| format!("cannot write manual pages to {}", arguments.directory.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_a_page() {
        let directory = tempfile::tempdir().unwrap();
        run(&Arguments { directory: directory.path().to_owned() }).unwrap();
        let page = std::fs::read_to_string(directory.path().join("kontiki-server.1")).unwrap();
        assert!(page.contains("api\\-port"), "{page}");
        assert!(directory.path().join("kontiki-member-status.1").exists());
    }
}
