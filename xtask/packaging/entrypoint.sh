#!/bin/sh
# Prepares a container as systemd prepares a host, and runs kontiki with the arguments.
set -eu

prepare() {
    # Volumes that drivers mount have to reach pods.
    if ! /usr/bin/mount --make-rshared / 2>/dev/null; then
        echo "this container cannot run pods; start it with --privileged, unless it has --no-agent" >&2
        return
    fi
    # What is here describes processes, which do not outlive the container.
    for directory in /run/containerd /run/kontiki; do
        mkdir -p $directory
        /usr/bin/mount -t tmpfs -o mode=755 tmpfs $directory
    done
    [ -s /etc/machine-id ] || tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id
}

case ${1:-} in server | agent) prepare ;; esac
exec /usr/bin/kontiki "$@"
