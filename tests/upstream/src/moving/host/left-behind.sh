#!/bin/bash
# Fails if this host has processes, rules, links, mounts, settings or services of Kontiki.
# Usage: left-behind.sh CGROUP
found=$(
    pgrep --list-full --full '^kontiki |/var/lib/kontiki/' | grep -v "^$$ \|left-behind"
    nft list tables | grep kontiki
    ip -oneline link | grep kontiki
    findmnt --list --noheadings --output TARGET | grep ^/var/lib/kontiki/ | grep -vx /var/lib/kontiki/store
    find /etc/systemd/system -name 'kontiki-import.conf' -o -path '*.wants/kontiki*'
    find /etc/kontiki /etc/cni /var/lib/kontiki-import -type f -path '*import*' 2>/dev/null
    find /sys/fs/cgroup/{,cpu}"$1" -name cpu.idle -exec grep -l 1 {} + 2>/dev/null
    true
)
echo "$found"
[ -z "$found" ]
