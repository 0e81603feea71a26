//! The CNI plugins for pods with IPv6 addresses.
//!
//! An interface uses a new IPv6 address only after it has looked for a host with the same one, which
//! takes a second or two. Every pod would start that much later, and `ptp` has no setting for it. So
//! containerd runs a script in its place, which switches the search off before the interfaces exist.
//! Addresses of pods are unique already.

use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use kontiki_base::fs::write_atomic;

const POINT_TO_POINT: &str = "ptp";

pub fn directory(system: &Path, own: PathBuf, node_addresses: &[std::net::IpAddr]) -> PathBuf {
    if !node_addresses.iter().any(|address| address.is_ipv6()) {
        return system.to_owned();
    }
    match write(system, &own) {
        Ok(()) => own,
        Err(error) => {
            let own = own.display();
            tracing::warn!("pods start more slowly: cannot write CNI plugins to {own}: {error}");
            system.to_owned()
        }
    }
}

/// Links all plugins of `system`, except the one that is replaced.
fn write(system: &Path, own: &Path) -> io::Result<()> {
    fs::create_dir_all(own)?;
    for entry in fs::read_dir(system)? {
        let (plugin, link) = {
            let entry = entry?;
            (entry.path(), own.join(entry.file_name()))
        };
        if plugin.ends_with(POINT_TO_POINT) || fs::read_link(&link).is_ok_and(|to| to == plugin) {
            continue;
        }
        let _ = fs::remove_file(&link);
        symlink(&plugin, &link)?;
    }
    let script = own.join(POINT_TO_POINT);
    let text = render(&system.join(POINT_TO_POINT));
    if fs::read_to_string(&script).is_ok_and(|old| old == text) {
        return Ok(());
    }
    // Pods may start meanwhile.
    write_atomic(&script, text, 0o755)
}

fn render(plugin: &Path) -> String {
    let plugin = plugin.display().to_string().replace('\'', r"'\''");
    format!(
        r#"#!/bin/sh
if [ "$CNI_COMMAND" = ADD ]; then
    off='echo 0 > /proc/sys/net/ipv6/conf/default/accept_dad'
    sh -c "$off"
    nsenter --net="$CNI_NETNS" sh -c "$off"
fi
exec '{plugin}'
"#
    )
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::PermissionsExt, process::Command};

    use super::*;

    #[test]
    fn other_plugins_are_those_of_the_system() {
        let directory = tempfile::tempdir().unwrap();
        let (system, own) = (directory.path().join("it's"), directory.path().join("own"));
        fs::create_dir(&system).unwrap();
        for name in ["ptp", "host-local"] {
            let path = system.join(name);
            fs::write(&path, format!("#!/bin/sh\necho {name} $CNI_COMMAND\n")).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        for _ in 0..2 {
            write(&system, &own).unwrap();
        }
        for name in ["ptp", "host-local"] {
            let output = Command::new(own.join(name)).env("CNI_COMMAND", "DEL").output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), format!("{name} DEL\n"));
        }
        assert_eq!(fs::read_dir(&own).unwrap().count(), 2);
    }
}
