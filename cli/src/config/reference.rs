//! `docs/operations/configuration.md` has a table of every flag: this keeps it true.

use std::fmt::Write;

use clap::{Args, Command};

use super::{AgentSettings, ServerSettings};

const PAGE: &str = include_str!("../../../docs/operations/configuration.md");
const BEGIN: &str =
    "<!-- The tables are written by `UPDATE_EXPECT=1 cargo test -p kontiki-cli`. -->\n";

fn table(command: &Command) -> String {
    let mut text = "| flag | variable | what |\n|---|---|---|\n".to_owned();
    let mut arguments: Vec<_> = command.get_arguments().collect();
    arguments.sort_by_key(|argument| argument.get_long());
    for argument in arguments {
        let Some(name) = argument.get_long() else { continue };
        let value = argument.get_value_names().filter(|_| !argument.is_require_equals_set());
        let value = value.map(|names| format!(" {}", names[0])).unwrap_or_default();
        let variable = argument.get_env().unwrap_or_default().to_string_lossy();
        let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
        let help = help.replace('\n', " ").replace('|', "\\|").replace('<', "&lt;");
        writeln!(text, "| `--{name}{value}` | `{variable}` | {help} |").unwrap();
    }
    text
}

#[test]
fn the_page_has_every_flag_as_the_program_has_it() {
    let server = ServerSettings::augment_args(Command::new("server"));
    let agent = AgentSettings::augment_args(Command::new("agent"));
    let tables =
        format!("{BEGIN}\n## Servers\n\n{}\n## Agents\n\n{}", table(&server), table(&agent));
    let (head, present) = PAGE.split_at(PAGE.find(BEGIN).expect("the page has the mark"));
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        let own = std::env::var("CARGO_MANIFEST_DIR").expect("cargo runs the tests");
        let page = format!("{own}/../docs/operations/configuration.md");
        std::fs::write(page, format!("{head}{tables}")).unwrap();
        return;
    }
    assert!(present == tables, "run UPDATE_EXPECT=1 cargo test -p kontiki-cli");
}
