#!/bin/sh
# Renames what an earlier cluster has left on this host, so that kubeadm starts from the export and
# from nothing else. It deletes nothing. Run it as root after the reboot without Kontiki.
# Usage: sh THIS_FILE [ROOT_OF_THE_HOST]
set -eu
cd "${1:-/}"

for unit in kontiki kontiki-agent; do
    if systemctl is-active "$unit" >/dev/null 2>&1; then
        echo "$unit is running; disable it, and reboot" >&2
        exit 1
    fi
done

exists() {
    [ -e "$1" ] || [ -L "$1" ]
}

# The drop-in comes last: without it, the kubelet could start the old etcd and API server.
set -- var/lib/etcd etc/kubernetes/manifests etc/kubernetes/*.conf etc/kubernetes/pki \
    var/lib/kubelet var/lib/cni etc/cni/net.d \
    etc/systemd/system/kubelet.service.d/kontiki-import.conf
marker=etc/kubernetes/set-aside.before-export
for path; do
    for earlier in "$marker" "$path.before-export"; do
        if exists "$path" && exists "$earlier"; then
            echo "/$earlier exists, so this script has run here before; /$path stays" >&2
            exit 1
        fi
    done
    if [ ! -L "$path" ] && mountpoint -q "$path"; then
        echo "/$path is a mount point; unmount it, and take it out of /etc/fstab" >&2
        exit 1
    fi
done
for path; do
    if exists "$path"; then
        mv -vT "$path" "$path.before-export"
    fi
done
mkdir -p etc/kubernetes/manifests etc/cni/net.d
touch "$marker"
systemctl daemon-reload
