#!/bin/sh
# Sets up a pod network of one bridge on each node, and routes between the nodes.
# Usage: network.sh NODE TABLE FOLDER. The table has a line "NAME RANGE ADDRESS" for each node.
set -eu
while read -r name range address; do
    if [ "$name" != "$1" ]; then
        ip route replace "$range" via "$address"
        continue
    fi
    cat >"$3/.bridge" <<END
{"cniVersion": "1.0.0", "name": "cbr0", "plugins": [
  {"type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true,
   "ipam": {"type": "host-local", "ranges": [[{"subnet": "$range"}]]}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
END
    mv "$3/.bridge" "$3/10-bridge.conflist"
done <"$2"
