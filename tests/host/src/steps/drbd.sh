# shellcheck shell=sh disable=SC2119,SC2120,SC2154
# Functions for one DRBD device with the settings of the design. $here and $there are the addresses.
PATH=$PATH:/usr/lib/drbd
# udev's rules for dmsetup come with the layer. If it has not read them yet, dmsetup would wait for ever.
export DM_DISABLE_UDEV=1
work=/run/drbd-test
mkdir -p $work
cd $work || exit

# The image is sparse and has a small file system of its own, so that its disk can be full.
prepare() {
    cat > /srv/handler <<HANDLER
#!/bin/sh
[ "\$1" = fence-peer ] || exit 0
echo "\$1" >> $work/calls
read -r answer < $work/answer
exit "\$answer"
HANDLER
    chmod +x /srv/handler
    modprobe -a dm-raid raid1 dm-multipath dm-round-robin
    modprobe drbd usermode_helper=/srv/handler
    mkdir disk
    truncate -s 24M disk.raw
    mkfs.ext4 -q -b 4096 -m 0 disk.raw
    mount -o loop disk.raw disk
    truncate -s 8M disk/image
    fallocate --length 8M disk/metadata
    chattr +S disk/image disk/metadata
    hold image /dev/loop70
    hold metadata /dev/loop71
}

# hold FILE LOOP_DEVICE: makes /dev/mapper/FILE, which holds the file's errors.
hold() {
    losetup --direct-io=on "$2" "disk/$1"
    dmsetup create "$1-mirror" --table "$(mirror "$2")"
    path="round-robin 0 1 0 /dev/mapper/$1-mirror"
    dmsetup create "$1" --table "0 16384 multipath 3 queue_if_no_path queue_mode bio 0 1 1 $path"
}

# A mirror with one leg turns every error into EIO, which is the kind that multipath holds.
mirror() { echo "0 16384 raid raid1 2 0 nosync 2 - $1 - -"; }

# Leaves room for a part of a write.
fill_disk() {
    fallocate --punch-hole --length 8M disk/image
    dd if=/dev/zero of=disk/ballast bs=4096 2> /dev/null || :
    truncate -s -100K disk/ballast
    sync -f disk
}

stall_metadata() { dmsetup message metadata 0 fail_path /dev/mapper/metadata-mirror; }

mend_disk() {
    rm -f disk/ballast
    sync -f disk
    dmsetup load image-mirror --table "$(mirror /dev/loop70)"
    dmsetup resume --nolockfs image-mirror
    for file in image metadata; do
        dmsetup message $file 0 reinstate_path /dev/mapper/$file-mirror
        dmsetup message $file 0 queue_if_no_path
    done
}

let_errors_pass() { for file in image metadata; do dmsetup message $file 0 fail_if_no_path; done; }
drbd() { drbdsetup-84 "$@"; }
metadata() { drbdmeta --force 0 v08 /dev/mapper/metadata flex-external "$@" > metadata.log 2>&1; }

# connect [FLAG]...
connect() {
    drbd connect test "$here:7789" "$there:7789" --protocol=C --cram-hmac-alg=sha256 \
        --shared-secret=secret --connect-int=1 --ping-int=4 --ping-timeout=10 --timeout=25 --ko-count=2 "$@"
}

disconnect() { drbd disconnect "$here:7789" "$there:7789" --force; }

up() {
    drbd new-resource test
    drbd new-minor test 0 0
    metadata apply-al
    drbd attach 0 /dev/mapper/image /dev/mapper/metadata flexible --fencing=resource-and-stonith --on-io-error=detach
}

down() {
    [ -e /dev/drbd0 ] || return 0
    case $(drbd cstate 0) in StandAlone | Unconfigured) ;; *) disconnect ;; esac
    drbd resume-io 0
    until drbd secondary 0; do sleep 1; done
    drbd down test
}

# Makes a new device whose handler refuses.
renew() {
    tool nft flush ruleset
    rm -f acknowledged
    : > calls
    echo 1 > answer
    fallocate --punch-hole --length 8M disk/image
    metadata create-md
    up
    connect
}

# Drops the packets of the connection, which DRBD notices only after seconds.
drop_packets() {
    tool nft "table ip test { chain in { type filter hook input priority 0; ip saddr $there drop; }; }"
}

# Begins a write in the background.
write() {
    rm -f acknowledged
    (dd if=/dev/urandom of=/dev/drbd0 bs=256K count=1 iflag=fullblock oflag=direct && touch acknowledged) > write.log 2>&1 &
}

# flushes_for_writes COUNT: writes blocks one by one, and prints how often their disk was flushed.
flushes_for_writes() {
    statistics=/sys/block/$(basename "$(findmnt --noheadings --output=SOURCE disk)")/stat
    before=$(awk '{ print $16 }' "$statistics")
    dd if=/dev/zero of=/dev/drbd0 bs=4K count="$1" oflag=direct status=none
    awk -v before="$before" '{ print $16 - before }' "$statistics"
}

# Prints connection, role, disks, and whether the last write has succeeded.
state() {
    echo "$(drbd cstate 0) $(drbd role 0) $(drbd dstate 0)"
    [ ! -e acknowledged ] || echo acknowledged
}
