#!/bin/sh
# Runs the bundled tool of this name with the bundled glibc, since the host's may be too old for it.
# shellcheck disable=SC2016 # The loader expands $ORIGIN to the folder of the tool.
exec "${0%/*}/../lib/ld.so" --library-path '$ORIGIN/../lib' "${0%/*}/../tools/${0##*/}" "$@"
