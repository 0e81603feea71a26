#!/bin/bash
# Stands in for systemd on a host of the lab. It knows Environment, EnvironmentFile, ExecStart and
# `ConditionPathExists=!`, and treats every unit as if it had Restart=always and KillMode=process.
# As with systemd, changed files have no effect before `daemon-reload`.
set -u

files=/etc/systemd/system
state=/run/units
wanted=$files/multi-user.target.wants

settings() { sed -n "s/^$1=//p" "$state/$unit.unit"; }

is_running() {
    local pid
    read -r pid 2>/dev/null <"$state/$unit.$1" && grep -qs '^State:.[^Z]' "/proc/$pid/status"
}

reload() {
    local file
    mkdir -p "$state"
    shopt -s nullglob
    for file in "$files"/*.service; do
        awk 1 "$file" "$file".d/*.conf >"$state/new.$$"
        mv "$state/new.$$" "$state/$(basename "$file" .service).unit"
    done
}

run_main_process() {
    local line
    set -a +u
    while read -r line; do eval "export $line"; done < <(settings Environment)
    while read -r line; do
        # shellcheck disable=SC1090 # The unit names the file.
        [ ! -e "${line#-}" ] || . "${line#-}"
    done < <(settings EnvironmentFile)
    eval "exec $(settings ExecStart | tail -n 1)"
}

supervise() {
    local main is_stopping=
    trap 'is_stopping=1' TERM
    echo $$ >"$state/$unit.supervisor"
    while [ -z "$is_stopping" ]; do
        run_main_process &
        main=$!
        echo "$main" >"$state/$unit.main"
        wait "$main"
        [ -n "$is_stopping" ] || { echo "systemctl: $unit exited by itself" && sleep 2; }
    done
    is_running main && kill "$main"
    for _ in {1..600}; do
        is_running main || break
        sleep 0.05
    done
    is_running main && echo "systemctl: $unit did not stop in time" && kill -KILL "$main"
    wait
    rm -f "$state/$unit.main" "$state/$unit.supervisor"
}

start() {
    local condition
    is_running supervisor && return
    while read -r condition; do
        [ ! -e "${condition#!}" ] || return 0
    done < <(settings ConditionPathExists)
    rm -f "$state/$unit.main"
    (cd / && env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
        setsid --fork "$0" supervise "$unit" </dev/null >>"/var/log/units/$unit.log" 2>&1)
    until [ -s "$state/$unit.main" ]; do sleep 0.02; done
}

stop() {
    is_running supervisor && kill "$(<"$state/$unit.supervisor")"
    while is_running supervisor; do sleep 0.05; done
}

activity() {
    if is_running main; then
        echo active
    elif is_running supervisor; then
        echo activating && return 3
    else
        echo inactive && return 3
    fi
}

# Starting never waits for more than the process.
[ "$1" != --no-block ] || shift
verb=$1
unit=${*: -1}
unit=${unit%.service}
[ "$verb" = supervise ] || echo "$(date -u +%T.%3N) $*" >>/var/log/units/systemctl.log

case "$*" in
daemon-reload) reload ;;
"is-active "*) activity ;;
"show --property=LoadState --value "*)
    if [ -e "$state/$unit.unit" ]; then echo loaded; else echo not-found; fi
    ;;
*)
    [ $# = 2 ] || { echo "The lab's systemctl does not know: $*" >&2 && exit 1; }
    [ -e "$state/$unit.unit" ] || { echo "Unit $unit.service could not be found." >&2 && exit 5; }
    case $verb in
    supervise) supervise ;;
    start) start ;;
    stop) stop ;;
    restart) stop && start ;;
    status) activity ;;
    enable) mkdir -p "$wanted" && ln -sf "$files/$unit.service" "$wanted/" ;;
    disable) rm -f "$wanted/$unit.service" ;;
    is-enabled) [ -L "$wanted/$unit.service" ] ;;
    *) echo "The lab's systemctl does not know: $*" >&2 && exit 1 ;;
    esac
    ;;
esac
