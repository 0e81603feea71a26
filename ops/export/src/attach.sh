#!/bin/sh
# Attaches the images of this node's volumes where their PersistentVolumes point. Run it as root
# after Kontiki and its pods have stopped, and after each boot. Pods wait until then.
# Usage: sh THIS_FILE [FOLDER_OF_THE_IMAGES]
status=0

fail() {
    echo "$1" >&2
    status=1
}

# Succeeds if DRBD's metadata says that its copy was being overwritten by the other one. The last
# byte of its flags is followed by its magic number, and the lowest flag means "consistent".
is_inconsistent() {
    case $(od -An -tx1 -j59 -N4 "$1" 2>/dev/null | tr -d ' ') in
    ?[02468ace]837402) return 0 ;;
    *) return 1 ;;
    esac
}

# Without direct I/O, Linux can report a write as successful of which a full disk has taken only a
# part. File systems other than ext4 and XFS may have checksums, which need the page cache.
prefer_direct_io() {
    case $(stat --file-system --format=%t "$image") in
    ef53 | 58465342) losetup --direct-io=on "$device" || echo "$image has no direct I/O" >&2 ;;
    esac
}

# Takes the folders of the links and of the images, and removes stale links. A device that was
# detached gives its number to the next file, which may be another volume's image.
begin() {
    links=$1
    images=$2
    for link in "$links"/*; do
        [ -L "$link" ] || continue
        name=${link##*/}
        file=$(losetup --noheadings --output BACK-FILE "$(readlink "$link")" 2>/dev/null)
        # An attached image may have got a suffix, such as "(deleted)", or may be a link.
        case $file in
        */"$name.img"* | */copies/"$name"/data*) ;;
        "$(readlink -m "$images/$name.img")" | "$(readlink -m "$images/copies/$name/data")") ;;
        *) rm -v "$link" ;;
        esac
    done
}

attach() {
    link=$links/$1
    image=$images/$2
    if [ ! -f "$image" ]; then
        fail "$image is missing; if its volume has moved since the export, export again"
        return
    fi
    if [ "$2" = "copies/$1/data" ] && is_inconsistent "$images/copies/$1/metadata"; then
        fail "$image is not current, because its volume has failed over; export again"
        return
    fi
    device=$(losetup --noheadings --output NAME --associated "$image")
    if [ -n "$device" ]; then
        # Kontiki's own device would vanish with its mount, and could then belong to another volume.
        [ "$device" = "$(readlink "$link")" ] || fail "$image is in use as $device; reboot first"
        return
    fi
    if [ -L "$link" ]; then
        fail "$link is attached to another file than $image, and has the newest data if that file \
was moved; stop its pod, and copy the device over the image before you reboot"
        return
    fi
    if ! { mkdir -p "$links" && device=$(losetup --find --show "$image") &&
        prefer_direct_io && ln -s "$device" "$link"; }; then
        fail "cannot attach $image"
    fi
}

end() {
    exit "$status"
}
