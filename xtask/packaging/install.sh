#!/bin/sh
# Installs Kontiki from its archive below /usr/local, or removes it. See --help.
#
# Only the last line does anything, so a download that was cut off has no effect.

VERSION=@VERSION@
# `cargo xtask sign` puts the public key of the release here.
SIGNER=''
PREFIX=/usr/local
KONTIKI=$PREFIX/bin/kontiki
SHARE=$PREFIX/share/kontiki
# Each file and directory is listed here before it is made.
MANIFEST=$SHARE/installed
# Not in /tmp, which may be small or may not allow programs to run.
WORK=$PREFIX/.kontiki-install
CONFIG=/etc/kontiki/config.yaml
# A node makes these, and `kontiki reset` keeps them because other programs may use them.
NODE_DIRECTORIES="/etc/cni /opt/cni /opt/containerd /run/containerd /run/kontiki /run/netns
    /run/nri /var/lib/cni /var/log/containers /var/log/pods"

usage() {
    cat <<EOF
Installs Kontiki below $PREFIX, and starts a server or an agent.

Usage: sh install.sh [OPTIONS]

  --from FILE|URL    The archive, or its folder [default: the folder of this script]
  --sha256 SUM       The archive's checksum [default: from SHA256SUMS in its folder]
  --public-key FILE  The key that has signed SHA256SUMS [default: this script's, or the installed one]
  --agent            Run a worker instead of a server
  --join ADDRESS     Any server of the cluster to join
  --token TOKEN      Token for joining; other users can see it, unlike \$KONTIKI_TOKEN
  --no-start         Only install
  --timeout SECONDS  How long to wait for the start [default: 120]
  --uninstall        Remove Kontiki with its pods, data and settings;
                     takes --yes, --force and --delete-local-volumes of \`kontiki reset\`
EOF
}

say() { printf '%s\n' "$@"; }
fail() { say "install.sh: $*" >&2; exit 1; }
has() { command -v "$1" >/dev/null; }
has_systemd() { [ -d /run/systemd/system ]; }
awaits_mount() { findmnt --fstab --mountpoint "$1" >/dev/null 2>&1 && ! mountpoint -q "$1"; }
has_package() { [ -f /usr/bin/kontiki ] && [ ! -L /usr/bin/kontiki ]; }

parse() {
    from='' sha256='' public_key='' role='' join='' start=yes timeout=120 action=install_node
    confirmed='' force='' delete_volumes=''
    # If the caller has exported this name, every program would inherit the token.
    unset token
    token=${KONTIKI_TOKEN:-}
    unset KONTIKI_TOKEN
    while [ $# -gt 0 ]; do
        case $1 in
        --agent) role=agent ;;
        --no-start) start='' ;;
        --uninstall) action=uninstall ;;
        --yes) confirmed=yes ;;
        --force) force=$1 ;;
        --delete-local-volumes) delete_volumes=$1 ;;
        -h | --help) usage && exit ;;
        --*=*) set_option "${1%%=*}" "${1#*=}" ;;
        --*) set_option "$1" "${2:-}" && shift ;;
        # It may be a token, so it is not repeated.
        *) fail "an argument belongs to no option; see --help" ;;
        esac
        shift
    done
    case $timeout in *[!0-9]* | 0*) fail "--timeout takes a number of seconds, such as 300" ;; esac
    case $join in *[!]A-Za-z0-9.:/_[-]*) fail "--join takes HOST or HOST:PORT" ;; esac
    case $token in *[![:graph:]]* | *\'*) fail "the token has a space or a quote; copy it again" ;; esac
    [ -z "$sha256" ] || [ -z "$public_key" ] || fail "give either --sha256 or --public-key"
    [ "$action" = uninstall ] || [ -z "$confirmed$force$delete_volumes" ] ||
        fail "--yes, --force and --delete-local-volumes need --uninstall"
}

set_option() {
    case $1 in
    --from) from=$2 ;;
    --sha256) sha256=$2 ;;
    --public-key) public_key=$2 ;;
    --join) join=$2 ;;
    --token) token=$2 ;;
    --timeout) timeout=$2 ;;
    *) fail "there is no option $1; see --help" ;;
    esac
    case $2 in '' | --*) fail "$1 needs a value" ;; esac
}

# The value of a key in the configuration, as the release in $WORK reads it.
setting() {
    "$WORK/files/bin/kontiki" installer setting "$1" ||
        fail "$release cannot read $CONFIG; correct that, or use the install.sh of its release"
}

# Finds out what this host is or becomes. `origin` is empty until it belongs to a cluster.
choose_role() {
    data=$(setting data-dir)
    data=${data:-/var/lib/kontiki}
    saved_join=$(setting join)
    saved_token=$(setting token)
    origin=$(sed -n 's/.*"origin": *"\([a-z]*\)".*/\1/p' "$data/cluster.json" 2>/dev/null || :)
    remedy="first run: sh $SHARE/install.sh --uninstall"
    case $origin in
    '')
        if [ -z "$join" ] && has_systemd && systemctl --quiet is-enabled kontiki-agent 2>/dev/null; then
            role=agent
        fi
        [ "$role" != agent ] || [ -z "$start" ] || [ -n "$join$saved_join" ] ||
            fail "an agent needs --join with the address of a server"
        [ -z "$join" ] || [ -n "$token$saved_token" ] ||
            fail "--join needs KONTIKI_TOKEN, from /var/lib/kontiki/${role:-server}-token of the first server"
        [ -z "$token" ] || [ -z "$start" ] || [ -n "$join$saved_join" ] ||
            fail "a token needs --join with the address of a server; the first server takes no token"
        ;;
    agent) role=agent ;;
    *) [ "$role" != agent ] || fail "this host is a server; to make it an agent, $remedy" ;;
    esac
    [ -z "$origin" ] || [ -z "$join" ] || [ "$join" = "$saved_join" ] ||
        fail "this host is in a cluster already; leave out --join, or $remedy"
    role=${role:-server} unit=kontiki other_unit=kontiki-agent
    [ "$role" = server ] || unit=kontiki-agent other_unit=kontiki
}

fetch() {
    case $1 in
    http://* | https://*)
        if has curl; then
            curl --fail --silent --show-error --location --proto-redir "=https,${1%%:*}" --retry 3 \
                --connect-timeout 30 --speed-time 60 --output "$2" "$1"
        elif has wget; then
            wget --no-verbose --tries=4 --timeout=60 --output-document="$2" "$1"
        else
            fail "a download needs curl or wget; install one, or give --from a file"
        fi
        ;;
    *) cp -- "$1" "$2" ;;
    esac
}

# Leaves the key that has to have signed the release in $WORK/key, if there is one.
choose_key() {
    # The copy of this script in the archive has no key, so the installation keeps the one it had.
    [ -n "$public_key$SIGNER" ] || [ ! -e "$SHARE/kontiki.pub" ] || public_key=$SHARE/kontiki.pub
    if [ -n "$public_key" ]; then
        cp -- "$public_key" "$WORK/key" || fail "cannot read $public_key"
    elif [ -n "$SIGNER" ]; then
        say "$SIGNER" >"$WORK/key"
    fi
}

verify_signature() {
    if [ ! -e "$WORK/key" ]; then
        say "Warning: no key vouches for SHA256SUMS, so it only detects damage." >&2
        return
    fi
    has openssl || fail "the signature of SHA256SUMS needs openssl; install it, or give --sha256"
    openssl pkey -pubin -in "$WORK/key" -noout 2>/dev/null ||
        fail "${public_key:-this script} has no public key in the format PEM"
    fetch "${from%"$name"}SHA256SUMS.sig" "$WORK/signature" ||
        fail "cannot verify SHA256SUMS; put SHA256SUMS.sig next to it, or give --sha256"
    openssl dgst -sha256 -verify "$WORK/key" -signature "$WORK/signature" "$WORK/sums" >/dev/null 2>&1 ||
        fail "SHA256SUMS is not signed by the key in ${public_key:-this script}; do not trust these files"
}

# Leaves the verified files in $WORK/files.
unpack() {
    case $(uname -sm) in
    'Linux x86_64') arch=amd64 ;;
    'Linux aarch64') arch=arm64 ;;
    *) fail "Kontiki runs on Linux for amd64 and arm64, and this is $(uname -sm)" ;;
    esac
    for program in tar gzip sha256sum; do
        has $program || fail "$program is missing; install it"
    done
    [ -n "$from" ] || [ -f "$0" ] || fail "name the archive with --from"
    from=${from:-$(dirname -- "$0")}
    case $from in
    *.tar.gz) ;;
    *) [ -f "$from" ] || from=${from%/}/kontiki-$VERSION-linux-$arch.tar.gz ;;
    esac
    name=${from##*/}
    mkdir -m 700 "$WORK" "$WORK/files"
    choose_key
    fetch "$from" "$WORK/archive" || fail "cannot get $name; name the archive with --from"
    if [ -z "$sha256" ]; then
        fetch "${from%"$name"}SHA256SUMS" "$WORK/sums" ||
            fail "cannot verify $name; put SHA256SUMS next to it, or give --sha256"
        verify_signature
        while read -r sum file; do
            [ "${file#\*}" != "$name" ] || sha256=$sum
        done <"$WORK/sums"
        [ -n "$sha256" ] || fail "SHA256SUMS does not list $name; take both from the same release"
    fi
    sum=$(sha256sum <"$WORK/archive")
    [ "${sum%% *}" = "$sha256" ] ||
        fail "$name has the checksum ${sum%% *} instead of $sha256; download it again"
    tar -xzf "$WORK/archive" -C "$WORK/files" --strip-components=1 --no-same-owner
    rm "$WORK/archive"
    [ ! -e "$WORK/key" ] || cp "$WORK/key" "$WORK/files/share/kontiki/kontiki.pub"
    release=$("$WORK/files/bin/kontiki" --version) ||
        fail "$name does not run here; this host needs the archive for $arch, and glibc 2.34 or later"
}

record() { grep -qsxF "$1" "$MANIFEST" || say "$1" >>"$MANIFEST"; }

# Copies a directory of the archive. Files are renamed into place, so each is whole at any time.
# They are not moved out of $WORK, because they would keep its SELinux label.
copy_directory() (
    for source in "$WORK/files$1"/*; do
        path=${source#"$WORK/files"}
        if [ -d "$source" ]; then
            [ -d "$PREFIX$path" ] || { record "$PREFIX$path" && mkdir "$PREFIX$path"; }
            copy_directory "$path"
        else
            record "$PREFIX$path"
            cp "$source" "$PREFIX$path.partial"
            case $path in /bin/* | /lib/*) sync "$PREFIX$path.partial" ;; esac
            mv -f "$PREFIX$path.partial" "$PREFIX$path"
        fi
    done
)

# A file in the mount point of a share that is not mounted would pass for the share's settings.
refuse_unmounted() {
    [ -z "$(ls -A "$1/" 2>/dev/null)" ] || return 0
    [ ! -L "$1" ] || fail "the link $1 leads to no files; mount its target, or put any file there"
    ! awaits_mount "$1" || fail "$1 is not mounted; mount it, or remove it from /etc/fstab"
}

install_files() {
    refuse_unmounted "${CONFIG%/*}"
    [ -z "$join$token" ] || refuse_unmounted "$CONFIG.d"
    mkdir -p "$SHARE" "${CONFIG%/*}"
    for directory in $NODE_DIRECTORIES; do
        [ -e "$directory" ] || record "$directory"
    done
    copy_directory ''
    has kubectl || [ -L "$PREFIX/bin/kubectl" ] || ln -s kontiki "$PREFIX/bin/kubectl"
    umask 077
    [ -e "$CONFIG" ] || cp "$SHARE/config.yaml" "$CONFIG"
    [ -z "$join" ] || write_setting join "$join"
    [ -z "$token" ] || write_setting token "$token"
    umask 022
    sync -f "$PREFIX" "$CONFIG"
}

write_setting() {
    mkdir -p "$CONFIG.d"
    say "$1: '$2'" >"$CONFIG.d/$1.partial"
    mv -f "$CONFIG.d/$1.partial" "$CONFIG.d/$1.yaml"
}

# A kubeconfig of the user may be for another cluster.
doctor() { env -i PATH="$PATH" "$KONTIKI" doctor "$@"; }

# A server's API answers, or an agent has joined and reaches a server.
is_up() {
    pattern='^ok +api$'
    [ "$role" = server ] || pattern='^(ok|warning) +servers'
    doctor --only cluster --verbose 2>/dev/null | grep -Eq "$pattern|store only"
}

main_pid() { systemctl show --property=MainPID --value "$unit"; }

# The time of day can jump during a wait, as on a new host that has just found its time server.
seconds_since_boot() { cut -d. -f1 /proc/uptime; }

start_failed() {
    # By a clock that was set back meanwhile, the start lies earlier.
    began_now=$(($(date +%s) - $(seconds_since_boot) + waits_since))
    [ "$began_now" -ge "$began" ] || began=$began_now
    journalctl --unit "$unit" --since "@$began" --lines 20 --output cat --no-pager |
        while IFS= read -r line; do
            [ "${line#*"$token"}" != "$line" ] || say "  $line"
        done >&2
    fail "the $role $1. It keeps trying; follow it with: journalctl -fu $unit"
}

start_unit() {
    say "Starting the $role."
    began=$(date +%s) waits_since=$(seconds_since_boot)
    systemctl --quiet disable "$other_unit"
    systemctl --quiet enable "$unit"
    # An earlier attempt may still be trying another address or token.
    verb=start
    [ -z "$join$token" ] || verb=restart
    systemctl "$verb" "$unit" || start_failed "did not start"
    pid=$(main_pid) up=''
    until [ -n "$up" ]; do
        if [ $(($(seconds_since_boot) - waits_since)) -gt "$timeout" ]; then
            # The log does not show every cause, such as a wrong clock.
            doctor --only cluster | grep -E '^(error|warning| )' >&2 || :
            start_failed "is not ready after $timeout seconds"
        fi
        ! is_up || up=yes
        sleep 1
        case $pid in
        0) start_failed "has exited" ;;
        "$(main_pid)") ;;
        *) start_failed "has exited" ;;
        esac
    done
    # A new node needs a moment for its first rules.
    for _ in 1 2 3 4 5 6 7 8 9 10; do
        doctor --only host | grep -Eq '^error +rules' || break
        sleep 1
    done
    # It names what a firewall needs, for example.
    doctor --only host | grep -E '^(error|warning| )' || :
}

install_node() {
    unpack
    choose_role
    install_files
    say "Installed $release in $PREFIX."
    # The purge of release 0.3.0 and earlier ones has no guards.
    ! grep -qs delete_data /var/lib/dpkg/info/kontiki.postrm ||
        say "Do not purge the removed package kontiki: that would delete this host's data. To be rid" \
            "of it, install this release's package, and purge that."
    ! has_systemd || systemctl daemon-reload
    if [ -n "$origin" ]; then
        say "This host is in a cluster already, so nothing was started or restarted."
        ! has_systemd || systemctl --quiet is-active "$unit" ||
            say "Its $role does not run; start it with: systemctl enable --now $unit"
        say "Once all hosts have this release, run on a server:" "    $typed upgrade"
    elif ! has_systemd; then
        say "This host does not run systemd. Start the $role with:" "    $typed $role"
    elif [ -z "$start" ]; then
        say "Start the $role with:" "    systemctl enable --now $unit"
    else
        start_unit
        say "The $role runs. To see the cluster's nodes, run on a server:" "    $typed get nodes"
    fi
}

reset_node() {
    running=''
    for unit in kontiki kontiki-agent; do
        if has_systemd && [ -e "$PREFIX/lib/systemd/system/$unit.service" ]; then
            ! systemctl --quiet is-active $unit || running=$unit
            systemctl stop $unit
        fi
    done
    "$KONTIKI" reset --yes ${force:+"$force"} ${delete_volumes:+"$delete_volumes"} && return
    [ -z "$running" ] || systemctl start "$running"
    fail "Kontiki is still installed"
}

is_mount() { cut -d' ' -f5 /proc/self/mountinfo | grep -qxF "$(readlink -f "$1")"; }

remove_empty_directories() (
    [ -d "$1" ] && [ ! -L "$1" ] && ! is_mount "$1" || exit 0
    for inner in "$1"/*; do
        remove_empty_directories "$inner"
    done
    rmdir "$1" 2>/dev/null || :
)

hand_over_to_package() {
    for unit in kontiki kontiki-agent; do
        # The link of an enabled unit still leads to the file below $PREFIX.
        if [ -L "/etc/systemd/system/multi-user.target.wants/$unit.service" ]; then
            systemctl --quiet reenable $unit || say "Enable $unit again."
        fi
    done
    say "Kontiki is removed from $PREFIX. Kept the data and the settings, because a package has" \
        "installed /usr/bin/kontiki too. Restart a running server or agent, so that it uses that."
}

uninstall() {
    [ -e "$MANIFEST" ] || { say "This script has installed nothing here." && return; }
    if [ -z "$confirmed" ]; then
        if has_package; then
            say "This deletes Kontiki below $PREFIX, and leaves its data and settings to the package."
        else
            say "This ends all pods of this host, and deletes Kontiki with its data and settings."
        fi
        [ -t 0 ] || fail "nothing was changed; run this again with --yes"
        printf 'Go on? [y/N] '
        read -r answer
        case $answer in y | Y | yes) ;; *) fail "nothing was changed" ;; esac
    fi
    if ! has_package && [ -e "$KONTIKI" ]; then
        reset_node
        "$KONTIKI" installer delete-settings || say "Kept the settings in ${CONFIG%/*}."
    fi
    has_package || ! has systemctl || systemctl --quiet disable kontiki kontiki-agent 2>/dev/null || :
    [ "$(readlink "$PREFIX/bin/kubectl")" != kontiki ] || rm "$PREFIX/bin/kubectl"
    rm -f "$KONTIKI" "$KONTIKI.next" "$KONTIKI.previous"
    # This script and its list go last, so that it can be run again.
    grep -v "^$SHARE/" "$MANIFEST" | sort -r | while read -r path; do
        # The package's node goes on using its directories.
        case $path in "$PREFIX"/*) ;; *) ! has_package || continue ;; esac
        if [ -d "$path" ]; then remove_empty_directories "$path"; else rm -f "$path" "$path.partial"; fi
    done
    if has_systemd; then
        systemctl daemon-reload
        systemctl reset-failed kontiki kontiki-agent 2>/dev/null || :
    fi
    ! has_package || hand_over_to_package
    rm -r "$SHARE"
    has_package || say "Kontiki is removed."
}

main() {
    # A trace would show the token.
    set -eu +x
    umask 022
    parse "$@"
    [ "$(id -u)" = 0 ] || fail "run this as root"
    [ ! -f /usr/bin/kontiki ] || [ -e "$MANIFEST" ] ||
        fail "a package has installed /usr/bin/kontiki; upgrade or remove it with apt or dnf"
    # The sudo of some distributions leaves /usr/local out of the path.
    case :$PATH: in *:$PREFIX/bin:*) typed=kontiki ;; *) typed=$KONTIKI ;; esac
    typed=${SUDO_USER:+sudo }$typed
    export PATH="$PATH:$PREFIX/bin:/usr/sbin:/sbin" LC_ALL=C
    exec 9<"$PREFIX"
    ! has flock || flock -n 9 || fail "another install.sh is running; wait for it"
    rm -rf "$WORK"
    trap 'rm -rf "$WORK"' EXIT
    trap 'exit 1' HUP INT TERM
    "$action"
}

{ main "$@"; }
