//! The topics under which `--help` and the manual list the settings of servers and agents.

use clap::{Arg, Command};

/// Each heading with the name prefixes of its flags. The first match wins, and a prefix that ends
/// with `=` matches a whole name.
pub(crate) const TOPICS: &[(&str, &str)] = &[
    (
        "Role and joining",
        "join peers token= node-name node-labels register-with-taints no-agent store-only witness",
    ),
    ("Data and logs", "data-dir log enable-system-log- metrics-bind-address"),
    (
        "Addresses and ports",
        "advertise- bind- api-port store-port peer-port kubelet-port node-ip tls-san vip",
    ),
    ("TLS", "tls- client-ca-"),
    ("Service account tokens", "service-account- api-audiences"),
    (
        "Network",
        "cluster-cidr cluster-dns cluster-domain node-cidr- service- pod-network load-balancer- ingress- cni- disable-network-",
    ),
    (
        "Users, admission and audit",
        "profile admission- anonymous- authentication- authorization- oidc- token-auth- cluster-signing- audit- enable-admission- disable-admission-",
    ),
    ("Certificates for Ingresses and Gateways", "acme"),
    ("Clouds", "cloud-provider node-external-ip provider-id"),
    (
        "Limits of the API",
        "enable-priority- max-mutating- event-ttl request-timeout min-request- max-requests-",
    ),
    ("Store", "cluster-version discard- election- heartbeat- retention- snapshot- watch-"),
    ("Backups", "backup-"),
    ("Manifests", "manifests-"),
    (
        "Lost nodes",
        "node-monitor- node-status- default-not- default-unreachable- node-eviction- respread- secondary- large- unhealthy- disable-force-",
    ),
    ("Controllers and scheduler", "controllers disable= horizontal- scheduler- terminated-"),
    ("Feature gates", "feature-gates runtime-config="),
    (
        "Images",
        "image- minimum-image- max-parallel-image- preloaded- private-registry disable-default-registry-",
    ),
    (
        "Containers",
        "allowed-unsafe- cgroup- container default-runtime max-container- pod-logs- prefer-host- runtime- seccomp- selinux",
    ),
    (
        "Resources of a node",
        "cpu- memory- reserved- kube-reserved system-reserved max-pods pod-max- swap- fail-swap-",
    ),
    ("Eviction and shutdown", "eviction- shutdown-"),
];

/// The settings that most people need. `-h` shows only these.
const ESSENTIAL: &[&str] = &[
    "acme",
    "backup-dir",
    "backup-passphrase-file",
    "backup-s3-bucket",
    "data-dir",
    "join",
    "no-agent",
    "node-ip",
    "node-name",
    "tls-san",
    "token",
    "vip",
    "witness",
];

const AFTER_SHORT_HELP: &str = "These are the flags that most people need. --help lists all flags.";
const AFTER_LONG_HELP: &str = "\
Each flag is also a variable, and all but --config are keys of the configuration file: --data-dir
is KONTIKI_DATA_DIR and data-dir. Flags override variables, and variables override the file.";

/// The index of a flag's topic in [`TOPICS`].
pub(crate) fn topic(flag: &str) -> Option<usize> {
    let flag = format!("{flag}=");
    TOPICS.iter().position(|(_, starts)| starts.split(' ').any(|start| flag.starts_with(start)))
}

/// Groups the flags of `kontiki server` or `kontiki agent` by topic, and shortens its `-h`.
pub fn group_help_by_topic(command: Command) -> Command {
    let mut settings = Vec::new();
    for argument in command.get_arguments() {
        if let Some(topic) = argument.get_long().and_then(topic) {
            settings.push((topic, argument.get_id().clone()));
        }
    }
    // Clap prints headings in the order of their first flags, and `mut_arg` moves a flag to the
    // end.
    settings.sort_by_key(|(topic, _)| *topic);
    let command = settings.into_iter().fold(command, |command, (topic, id)| {
        command.mut_arg(id, |argument| under_heading(argument, TOPICS[topic].0))
    });
    command.after_help(AFTER_SHORT_HELP).after_long_help(AFTER_LONG_HELP)
}

fn under_heading(argument: Arg, heading: &'static str) -> Arg {
    let is_essential = argument.get_long().is_some_and(|flag| ESSENTIAL.contains(&flag));
    // The help's footer explains how environment variables are named, so they are not listed per
    // flag.
    argument.help_heading(heading).hide_short_help(!is_essential).hide_env(true)
}

#[cfg(test)]
mod tests {
    use clap::Args;

    use super::*;
    use crate::ServerSettings;

    fn server() -> Command {
        group_help_by_topic(ServerSettings::augment_args(Command::new("server")))
    }

    /// The flags that a help text lists, apart from `--help`.
    fn flags(help: &str) -> Vec<&str> {
        let lines = help.lines().filter_map(|line| line.strip_prefix("      --"));
        lines.filter_map(|line| line.split([' ', '[']).next()).collect()
    }

    #[test]
    fn short_help_has_the_essential_flags_and_names_the_long_one() {
        let help = server().render_help().to_string();
        let mut listed = flags(&help);
        listed.sort_unstable();
        assert_eq!(listed, ESSENTIAL);
        assert!(help.contains("--help lists all flags"), "{help}");
    }

    #[test]
    fn long_help_has_all_flags_under_the_headings_of_the_manual() {
        let help = server().render_long_help().to_string();
        assert_eq!(flags(&help).len(), server().get_arguments().count());
        let unindented = help.lines().filter(|line| !line.starts_with(' '));
        let headings: Vec<&str> = unindented.filter_map(|line| line.strip_suffix(':')).collect();
        let topics: Vec<&str> = TOPICS.iter().map(|(heading, _)| *heading).collect();
        assert_eq!(headings, [&["Options"][..], &topics[..]].concat());
    }
}
