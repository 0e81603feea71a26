#!/bin/bash
# Stands in for k3s: starts upstream's programs with the files and flags that k3s gives them, and
# ends them when it ends. Of the settings it knows only lines `NAME: VALUE`, in both of their places.
# The unit runs it as `server` or `agent`, with `k3s` as the name of the process.
# shellcheck disable=SC2317 # Functions are called through `run`.
set -u
data=/var/lib/rancher/k3s
tls=$data/server/tls
agent=$data/agent
# shellcheck disable=SC1091 # It has what k3s would find out: address, members, table and version.
. /etc/rancher/lab.env
: "${address:?}" "${members:?}" "${table:?}" "${version:?}"

setting() {
    cat /etc/rancher/k3s/config.yaml /etc/rancher/k3s/config.yaml.d/*.yaml 2>/dev/null |
        tr -d '"' | sed -n "s/^$1: *//p" | tail -n 1
}

declare -A running
run() {
    "$@" >>"/var/log/units/$1.log" 2>&1 &
    running[$1]=$!
}

# The API server gets no time to drain its clients, because in k3s it ends with the process.
end() {
    [ -v "running[containerd]" ] || exit
    kill "${running[containerd]}" ${running[etcd]:+"${running[etcd]}"}
    for name in "${!running[@]}"; do
        [[ $name = containerd || $name = etcd ]] || kill -KILL "${running[$name]}"
    done
    sleep 0.5
    kill -KILL "${running[@]}" 2>/dev/null
    wait
    exit
}

write_kubeconfig() {
    cat >"$1" <<END
apiVersion: v1
kind: Config
clusters: [{name: local, cluster: {server: "https://127.0.0.1:$port", certificate-authority: $3}}]
users: [{name: user, user: {client-certificate: $2.crt, client-key: $2.key}}]
contexts: [{name: Default, context: {cluster: local, namespace: default, user: user}}]
current-context: Default
END
}

start_etcd() {
    run etcd --name="$HOSTNAME" --data-dir=$data/server/db/etcd --initial-cluster="$members" \
        --listen-client-urls="https://127.0.0.1:2379,https://$address:2379" \
        --advertise-client-urls="https://$address:2379" --client-cert-auth \
        --cert-file=$tls/etcd/server-client.crt --key-file=$tls/etcd/server-client.key \
        --trusted-ca-file=$tls/etcd/server-ca.crt \
        --listen-peer-urls="https://$address:2380" --initial-advertise-peer-urls="https://$address:2380" \
        --peer-cert-file=$tls/etcd/peer-server-client.crt --peer-key-file=$tls/etcd/peer-server-client.key \
        --peer-trusted-ca-file=$tls/etcd/peer-ca.crt --peer-client-cert-auth \
        --listen-metrics-urls=http://127.0.0.1:2381 --heartbeat-interval=500 --election-timeout=5000
}

start_api_server() {
    local issuer=https://kubernetes.default.svc.cluster.local
    write_kubeconfig $data/server/cred/admin.kubeconfig $tls/client-admin $tls/server-ca.crt
    run kube-apiserver --version="$version" --advertise-address="$address" --allow-privileged \
        --etcd-servers=https://127.0.0.1:2379 --etcd-cafile=$tls/etcd/server-ca.crt \
        --etcd-certfile=$tls/etcd/client.crt --etcd-keyfile=$tls/etcd/client.key \
        --anonymous-auth=false --authorization-mode=Node,RBAC --enable-bootstrap-token-auth \
        --enable-admission-plugins=NodeRestriction --service-cluster-ip-range=10.43.0.0/16 \
        --client-ca-file=$tls/client-ca.crt --enable-aggregator-routing \
        --tls-cert-file=$tls/serving-kube-apiserver.crt --tls-private-key-file=$tls/serving-kube-apiserver.key \
        --service-account-issuer=$issuer --api-audiences=$issuer,k3s \
        --service-account-key-file=$tls/service.key --service-account-signing-key-file=$tls/service.current.key \
        --kubelet-certificate-authority=$tls/server-ca.crt --kubelet-preferred-address-types=InternalIP \
        --kubelet-client-certificate=$tls/client-kube-apiserver.crt --kubelet-client-key=$tls/client-kube-apiserver.key \
        --requestheader-client-ca-file=$tls/request-header-ca.crt --requestheader-allowed-names=system:auth-proxy \
        --requestheader-username-headers=X-Remote-User --requestheader-group-headers=X-Remote-Group \
        --requestheader-extra-headers-prefix=X-Remote-Extra- \
        --proxy-client-cert-file=$tls/client-auth-proxy.crt --proxy-client-key-file=$tls/client-auth-proxy.key \
        --encryption-provider-config=$data/server/cred/encryption-config.json
}

start_controllers() {
    local patient=(--secure-port=0 --leader-elect-lease-duration=30s --leader-elect-renew-deadline=25s)
    local signing=--cluster-signing-kube-apiserver-client
    write_kubeconfig $data/server/cred/controller.kubeconfig $tls/client-controller $tls/server-ca.crt
    write_kubeconfig $data/server/cred/scheduler.kubeconfig $tls/client-scheduler $tls/server-ca.crt
    [ "$(setting disable-controller-manager)" = true ] ||
        run kube-controller-manager "${patient[@]}" --kubeconfig=$data/server/cred/controller.kubeconfig \
            --allocate-node-cidrs --cluster-cidr=10.42.0.0/16 --use-service-account-credentials \
            --service-account-private-key-file=$tls/service.current.key --root-ca-file=$tls/server-ca.crt \
            $signing-cert-file=$tls/client-ca.crt $signing-key-file=$tls/client-ca.key
    [ "$(setting disable-scheduler)" = true ] ||
        run kube-scheduler "${patient[@]}" --kubeconfig=$data/server/cred/scheduler.kubeconfig
}

# Nodes without an API server reach one through a port of their own.
forward() {
    local server
    server=$(setting server)
    server=${server#https://}
    exec busybox nc -ll -p "$port" -e busybox nc "${server%:*}" "${server#*:}"
}

is_old_server() {
    kubectl --kubeconfig="$agent/kubelet.kubeconfig" --server="$(setting server)" --request-timeout=2s \
        get --raw=/version 2>/dev/null | grep -q k3s
}

# Each node has the link of flannel, with a hardware address that follows from the node's range.
flannel() {
    local name range peer link=(dev flannel.1)
    hardware() { printf '02:00:0a:2a:%02x:00' "$(cut -d. -f3 <<<"$1")"; }
    until [ -s "$table" ]; do sleep 0.5; done
    read -r name range peer < <(grep "^$HOSTNAME " "$table")
    ip link add flannel.1 address "$(hardware "$range")" type vxlan id 1 dev eth0 local "$address" \
        dstport 8472 nolearning
    ip address replace "${range%/*}/32" "${link[@]}"
    ip link set flannel.1 up
    grep -v "^$name " "$table" | while read -r name range peer; do
        ip neighbour replace "${range%/*}" lladdr "$(hardware "$range")" "${link[@]}" nud permanent
        bridge fdb replace "$(hardware "$range")" "${link[@]}" dst "$peer"
        ip route replace "$range" via "${range%/*}" "${link[@]}" onlink
    done
    grep "^$HOSTNAME " "$table" | sh /etc/rancher/network.sh "$HOSTNAME" /dev/stdin /run
    mv /run/10-bridge.conflist "$agent"/etc/cni/net.d/10-flannel.conflist
    exec sleep infinity
}

trap end TERM
# An agent gets its settings from a server before it starts anything. Kontiki has none for it.
while [ "$0" = agent ] && [ -e $agent/kubelet.kubeconfig ] && ! is_old_server; do sleep 1; done
run containerd --config=$agent/etc/containerd/config.toml
run flannel
[ "$0" = agent ] || start_etcd
if [ "$0" = agent ] || [ "$(setting disable-apiserver)" = true ]; then
    port=6444
    run forward
else
    port=6443
    start_api_server
    until kubectl --kubeconfig=$data/server/cred/admin.kubeconfig --cache-dir=/run/kubectl \
        --request-timeout=2s get --raw=/readyz >/dev/null 2>&1; do sleep 0.5; done
fi
[ "$0" = agent ] || start_controllers

write_kubeconfig $agent/kubelet.kubeconfig $agent/client-kubelet $agent/server-ca.crt
write_kubeconfig $agent/kubeproxy.kubeconfig $agent/client-kube-proxy $agent/server-ca.crt
until [ -S /run/k3s/containerd/containerd.sock ]; do sleep 0.1; done
run kubelet --version="$version" --kubeconfig=$agent/kubelet.kubeconfig --config-dir=$agent/etc/kubelet.conf.d
run kube-proxy --kubeconfig=$agent/kubeproxy.kubeconfig --cluster-cidr=10.42.0.0/16 --conntrack-max-per-core=0

# k3s exits when one of its parts does.
wait -n "${running[@]}"
end
