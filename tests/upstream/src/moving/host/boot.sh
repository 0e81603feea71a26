#!/bin/bash
# Gives a host of the lab the mounts and cgroups of a machine of its own, after each power-on.
# Usage: boot.sh DISK PROGRAMS CGROUP
set -eu
disk=$1
programs=$2
cgroup=$3

for folder in etc opt; do
    mkdir -p "$disk/$folder" "$disk/$folder.work"
    mount -t overlay overlay -o "lowerdir=/$folder,upperdir=$disk/$folder,workdir=$disk/$folder.work" "/$folder"
done
mkdir -p "$disk"/var-log/{units,pods,containers}
mount --bind "$disk/var-log" /var/log
mount --bind "$programs" /usr/local/bin

# The kubelet would change these settings for the whole machine, unless it finds its own values.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp -p /run)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done
sysctl -qw net.ipv4.ip_forward=1

# The kubelet wants its root to exist, and a cpuset takes no process before it has processors.
for hierarchy in $(findmnt --list --noheadings --output TARGET --types cgroup,cgroup2); do
    mkdir -p "$hierarchy$cgroup"
    find "$hierarchy$cgroup" -mindepth 1 -depth -type d -delete
    for file in cpuset.cpus cpuset.mems; do
        [ ! -e "$hierarchy/$file" ] || cat "$hierarchy/$file" >"$hierarchy$cgroup/$file"
    done
done
