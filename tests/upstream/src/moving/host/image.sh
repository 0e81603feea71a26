#!/bin/bash
# Makes an archive of an image from the machine's programs.
# Usage: image.sh ARCHIVE NAME ENTRYPOINT [PROGRAM]...
set -eu
archive=$1
name=$2
entrypoint=$3
shift 3

work=$(mktemp -d -p "$(dirname "$archive")")
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p root/{bin,etc,tmp,usr/local}
ln -s /bin root/usr/local/bin
chmod 1777 root/tmp
echo root:x:0:0:root:/:/bin/sh >root/etc/passwd

add_libraries() {
    { ldd "$@" 2>/dev/null || true; } | grep -o '/[^ ]* (' | tr -d ' (' | sort -u |
        xargs -r cp --dereference --parents --target-directory root
}

# A program may need the loader although it names no library.
add_libraries /bin/true

for program in "$@"; do
    cp --dereference "$program" root/bin/
    add_libraries "$program"
    case ${program##*/} in
    busybox)
        for applet in $("$program" --list); do
            [ -e "root/bin/$applet" ] || ln -s busybox "root/bin/$applet"
        done
        ;;
    xtables-nft-multi)
        for command in ip{,6}tables{,-save,-restore}; do ln -s xtables-nft-multi "root/bin/$command"; done
        cp -r --parents /usr/lib/*/xtables /etc/protocols root
        add_libraries /usr/lib/*/xtables/*.so
        ;;
    esac
done

tar -C root --owner=0 --group=0 --numeric-owner -cf layer.tar .
digest=$(openssl dgst -sha256 -r layer.tar | cut -d' ' -f1)
cat >config.json <<END
{"architecture": "$(dpkg --print-architecture)", "os": "linux",
 "config": {"Entrypoint": $entrypoint, "Env": ["PATH=/bin"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$digest"]}}
END
echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$name\"], \"Layers\": [\"layer.tar\"]}]" >manifest.json
tar -cf "$archive" config.json layer.tar manifest.json
