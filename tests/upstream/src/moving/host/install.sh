#!/bin/bash
# Replaces the machine's settings on a host of the lab, and installs Kontiki without starting it.
# Usage: install.sh CGROUP
set -eu

rm -rf /etc/{hosts,resolv.conf,machine-id,cni,containerd,kubernetes,kontiki,rancher,systemd/system}
mkdir -p /etc/{kontiki,systemd/system}
echo "127.0.0.1 localhost" >/etc/hosts
echo "nameserver 10.99.0.1" >/etc/resolv.conf
tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id

# The hosts share the machine's disk, so its usage says nothing about any one of them.
cat >/etc/kontiki/config.yaml <<END
cgroup-root: $1/kubepods
eviction-hard: ""
image-gc-high-threshold: 100
END
printf '[Service]\nExecStart=kontiki server\n' >/etc/systemd/system/kontiki.service
printf '[Service]\nExecStart=kontiki agent\n' >/etc/systemd/system/kontiki-agent.service
systemctl daemon-reload
