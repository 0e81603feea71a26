#!/bin/sh
# Configures the guest, whose root is the current directory.
set -eu

rm -rf tmp/* var/lib/apt/lists/* etc/apt/apt.conf.d/99mmdebstrap etc/hostname var/lib/dbus/machine-id
echo '127.0.0.1 localhost' > etc/hosts
ln -sf ../run/systemd/resolve/stub-resolv.conf etc/resolv.conf

for last in 11 12 13; do
    cat > "etc/systemd/network/$last.network" <<END
[Match]
MACAddress=52:54:00:00:00:$last
[Network]
Address=10.99.0.$last/24
Gateway=10.99.0.1
DNS=10.99.0.1
IPv6AcceptRA=no
END
done

# A shell without sshd's cost in emulation; only the test's network namespace reaches it. It has
# ssh's port because firewalls leave that one open.
cat > etc/systemd/system/shell.service <<END
[Service]
ExecStart=/srv/layers/tools/usr/bin/busybox nc -ll -p 22 -e /bin/sh
Environment=HOME=/root
IgnoreSIGPIPE=no
[Install]
WantedBy=multi-user.target
END

chroot . systemctl enable shell systemd-networkd systemd-resolved
chroot . systemctl set-default multi-user.target

# The rest saves time, because each program that starts costs about a second. apparmor.service only
# compiles a hundred profiles of desktop programs; containerd loads its own.
chroot . systemctl mask apparmor.service timers.target getty.target ldconfig.service modprobe@.service \
    dev-hugepages.mount dev-mqueue.mount sys-kernel-debug.mount sys-kernel-tracing.mount \
    sys-kernel-config.mount sys-fs-fuse-connections.mount
for name in hwdb-update journal-catalog-update sysusers update-done random-seed remount-fs \
    network-generator networkd-persistent-storage udev-load-credentials user-sessions; do
    ln -sf /dev/null "etc/systemd/system/systemd-$name.service"
done
rm usr/lib/systemd/system-generators/*
echo 'blacklist cfg80211' > etc/modprobe.d/wireless.conf
mkdir etc/systemd/system/systemd-udev-trigger.service.d
cat > etc/systemd/system/systemd-udev-trigger.service.d/few.conf <<END
[Service]
ExecStart=
ExecStart=udevadm trigger --action=add --subsystem-match=virtio --subsystem-match=net --subsystem-match=block
END
