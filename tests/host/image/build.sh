#!/bin/sh
# Makes an emulator and a Debian 13 for it in the current directory, which has init.sh and files.sh.
# It mounts, so it is run in a mount namespace of its own.
set -eu
export DEBIAN_FRONTEND=noninteractive LC_ALL=C

bootstrap() {
    # The machine's settings of apt may name a proxy.
    mmdebstrap --aptopt="$(apt-config dump Acquire)" --dpkgopt=force-unsafe-io \
        --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
        "$@" http://deb.debian.org/debian
}

# Installs packages next to the system, where no search for a program finds them. NAME.list has
# the paths that they would add.
layer() {
    name=$1
    shift
    mkdir -p "layers/$name" "work/$name" merged
    mount -t overlay overlay -o "lowerdir=root,upperdir=layers/$name,workdir=work/$name" merged
    cp --remove-destination /etc/resolv.conf /etc/hosts merged/etc
    chroot merged apt-get install -qy --no-install-recommends "$@"
    umount merged
    rm -rf "layers/$name/var" "layers/$name/etc/systemd" "layers/$name/etc/hosts"
    (cd "layers/$name" && find etc usr) | while read -r path; do
        [ -e "root/$path" ] || [ -L "root/$path" ] || echo "$path"
    done > "layers/$name.list"
}

# Debian 12's own QEMU is older, and conflicts with the qemu-utils of its backports.
bootstrap --variant=extract --include=qemu-system-x86 trixie qemu

bootstrap --variant=apt --skip=cleanup/apt/lists \
    --include=systemd-sysv,systemd-resolved,dbus,udev,kmod,apparmor,mount,curl trixie root
layer tools iproute2 nftables busybox-static
layer firewalld firewalld
layer containerd containerd runc
layer nfs nfs-kernel-server
layer drbd drbd-utils dmsetup e2fsprogs
# A pod has this as its whole system. It is only unpacked, so that no database starts here.
bootstrap --variant=extract --include=postgresql-17,dash,busybox-static trixie layers/postgres
rm -r layers/postgres/usr/lib/*/libLLVM* layers/postgres/usr/share/doc layers/postgres/usr/share/locale

# The kernel is only unpacked: Debian's initrd takes minutes to make, and more to run.
kernel=$(chroot root apt-cache depends linux-image-amd64 | sed -n 's/.*Depends: linux-image-//p')
cp --remove-destination /etc/resolv.conf /etc/hosts root/etc
chroot root sh -c "cd /tmp && apt-get download linux-image-$kernel"
dpkg-deb --fsys-tarfile root/tmp/linux-image-*.deb | tar -x --keep-directory-symlink -C root
# Nothing loads drivers of hardware that the guest lacks, but depmod would decompress them all.
(cd "root/usr/lib/modules/$kernel/kernel" && rm -r sound drivers/gpu drivers/media drivers/net/ethernet drivers/net/wireless)
chroot root depmod "$kernel"
cp "root/boot/vmlinuz-$kernel" vmlinuz

mkdir -p initrd/dev initrd/root initrd/modules
cp layers/tools/usr/bin/busybox initrd
install init.sh initrd/init
chroot root modprobe -S "$kernel" --show-depends -a virtio_pci virtio_blk crc32c_generic ext4 |
    awk '$1 == "insmod" && !seen[$2]++ { print 100 + NR, $2 }' | while read -r order module; do
    xz -dc "root$module" > "initrd/modules/$order.ko"
done
(cd initrd && find . | ./busybox cpio -o -H newc) > initrd.img

mv layers root/srv
(cd root && sh ../files.sh)
mkfs.ext4 -q -E lazy_itable_init=0 -d root disk.raw 16G
rm -rf root work merged initrd
