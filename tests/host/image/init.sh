#!/busybox sh
# shellcheck shell=sh
# The whole initrd: it loads the drivers of the disk and starts systemd.
/busybox mount -t devtmpfs dev /dev
for module in /modules/*; do /busybox insmod "$module"; done
until [ -b /dev/vda ]; do /busybox sleep 1; done
/busybox mount -t ext4 /dev/vda /root
exec /busybox switch_root /root /sbin/init
