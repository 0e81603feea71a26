#!/bin/sh
# The kernel runs this program for the events of all DRBD devices: $1 is the event, and $2 the
# resource or the device. Kontiki's agent has written it.
state=/run/kontiki-drbd

case $2 in
kontiki-pvc-*)
    [ "$1" = fence-peer ] || exit 0
    call=$state/$2.$$
    mkfifo -m 600 "$call" || exit 1
    # The pipe is opened for writing too, so that it has no end when an agent exits.
    exec 3<> "$call"
    # The agent itself waits for the handler of a promotion, and could not exit without an answer.
    if [ -e "$state/promoting-$2" ]; then
        { sleep 5; echo late >&3; } &
    fi
    read -r answer <&3
    rm -f "$call"
    # The code 7 lets the device go on alone.
    [ "$answer" != alone ] || exit 7
    exit 1
    ;;
esac

[ ! -e "$state/$2" ] || exit 0
read -r former < "$state/former-handler"
# The kernel takes a missing handler for one that has succeeded.
[ -x "$former" ] || exit 0
exec "$former" "$@"
