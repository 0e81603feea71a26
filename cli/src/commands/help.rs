//! The parts of the help texts other than the descriptions of commands and flags.

use clap::{Arg, Command};

/// The footer of `kontiki -h`. It compares the four restore commands, whose names are easy to
/// confuse in an emergency.
pub(super) const WAYS_TO_RESTORE: &str = "\
Which command brings back what:
  restore           A namespace with its volumes, from a backup, into the running cluster
  volume recover    The volumes of a lost node, from their last backups
  recover           The cluster, from one server's data, after a majority of servers is lost
  snapshot restore  The cluster, from a backup, after all servers are lost";

/// Groups the flags of large commands under headings. The grouping is deferred until the command is
/// chosen, so that other commands start without the cost.
pub(super) fn add_headings(command: Command) -> Command {
    match command.get_name() {
        "server" | "agent" => command.defer(kontiki_config::group_help_by_topic),
        "snapshot" => command.mut_subcommands(|verb| verb.defer(group_destination)),
        "export" => command.defer(group_destination),
        _ => command,
    }
}

fn group_destination(command: Command) -> Command {
    let is_of_destination = |argument: &Arg| {
        let flag = argument.get_long().unwrap_or_default();
        flag == "backup-dir" || flag.starts_with("backup-s3-")
    };
    command.mut_args(|argument| {
        if is_of_destination(&argument) {
            argument.help_heading("Where the backups are")
        } else {
            argument
        }
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::commands::Arguments;

    fn help(command_line: &str) -> String {
        Arguments::try_parse_from(command_line.split(' ')).unwrap_err().to_string()
    }

    #[test]
    fn commands_with_many_flags_have_headings() {
        for (command_line, text, is_shown) in [
            ("kontiki server -h", "--join", true),
            ("kontiki server -h", "--max-pods", false),
            ("kontiki server --help", "Resources of a node:", true),
            ("kontiki agent -h", "--config", true),
            ("kontiki agent -h", "--max-pods", false),
            ("kontiki agent --help", "--max-pods", true),
            ("kontiki snapshot restore -h", "Where the backups are:", true),
        ] {
            assert_eq!(help(command_line).contains(text), is_shown, "{command_line}: {text}");
        }
    }

    #[test]
    fn a_flag_that_the_short_help_lacks_is_read() {
        let arguments = Arguments::try_parse_from(["kontiki", "agent", "--max-pods=7"]).unwrap();
        assert!(format!("{arguments:?}").contains("max_pods: Some(7)"), "{arguments:?}");
    }
}
