#!/bin/sh
# Attaches the images of this node's volumes where their PersistentVolumes point. Run it as root
# after Kontiki and its pods have stopped, and after each boot. Pods wait until then.
# Usage: sh THIS_FILE [FOLDER_OF_THE_IMAGES]
status=0

fail() {
    echo "$1" >&2
    status=1
}

attach() {
    link=$links/$1
    image=$images/$2
    if [ ! -f "$image" ]; then
        fail "$image is missing"
        return
    fi
    device=$(losetup --noheadings --output NAME --associated "$image")
    if [ -n "$device" ]; then
        # Kontiki's own device would vanish with its mount, and could then belong to another volume.
        [ "$device" = "$(readlink "$link")" ] || fail "$image is in use as $device; reboot first"
        return
    fi
    mkdir -p "$links" && rm -f "$link" && device=$(losetup --find --show "$image") &&
        ln -s "$device" "$link" || fail "cannot attach $image"
}
