# shellcheck shell=sh
# Prints a line for each thing in a guest that a node could leave behind.

# Without the test's own files, kubectl's cache, and those that systemd makes for itself.
find / /run /tmp /dev/shm -xdev \( -path /srv -o -path /var/log/journal -o -path /run/log \
    -o -path /run/systemd -o -path /run/udev -o -path /run/credentials -o -path /run/mount \
    -o -path ~root/.kube -o -path /usr/lib/modules -o -name 'systemd-private-*' \) -prune -o -printf 'file %p\n'
find /run/systemd \( -name '*kontiki*' -o -name '*kubepods*' -o -name '*cri-containerd*' \) -printf 'file %p\n'
find /sys/fs/cgroup -type d ! -name '*.mount' -printf 'cgroup %p\n'
find /proc/[0-9]*/exe -printf 'process %l\n' 2>/dev/null || :
awk '$2 !~ /^\/(run\/credentials|proc)\// { print "mount", $2 }' /proc/mounts
losetup --list --noheadings
systemctl list-units --all --plain --no-legend 'kontiki*' 'kubepods*' 'cri-containerd*'
tool ip -brief address
tool ip -4 route show table all
tool ip rule
tool ip -6 rule
tool nft list tables
busctl get-property org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager InhibitDelayMaxUSec
