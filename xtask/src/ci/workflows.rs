//! Checks the workflows in `.github`.

use std::process::Command;

use anyhow::{Context, Result};

use crate::{
    conda,
    environment::{Environment, run as run_command},
};

const ACTIONLINT: &str = "actionlint=1.7.12";

pub(super) fn check(environment: &Environment) -> Result<()> {
    let directory = conda::install(environment, "actionlint", ACTIONLINT)?.context(
        "actionlint comes from conda-forge: install micromamba, or add `--skip workflows`",
    )?;
    run_command(Command::new(directory.join("bin/actionlint")).current_dir(&environment.root))
}

#[cfg(test)]
mod tests {
    use super::super::stages::STAGES;

    #[test]
    fn the_night_runs_every_stage_that_needs_nothing_given() {
        let night = include_str!("../../../.github/workflows/night.yml");
        let rows = night.split_once("stages:\n").unwrap().1.lines();
        let rows = rows.map_while(|line| line.trim().strip_prefix("- "));
        let mut named = Vec::from_iter(rows.flat_map(str::split_whitespace));
        let stages = STAGES.iter().filter(|stage| stage.given.is_empty());
        let mut expected = Vec::from_iter(stages.map(|stage| stage.name));
        named.sort_unstable();
        expected.sort_unstable();
        assert_eq!(named, expected);
    }
}
