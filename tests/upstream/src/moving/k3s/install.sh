#!/bin/bash
# Gives a host the files that it would have after k3s has started there.
# Usage: install.sh server|agent SHARED_FOLDER CGROUP ENDPOINT, after /etc/rancher/lab.env is written.
set -eu
role=$1
shared=$2
data=/var/lib/rancher/k3s
agent=$data/agent
# shellcheck disable=SC1091 # The scenario writes it.
. /etc/rancher/lab.env
: "${address:?}" "${first:?}"

# Usage: issue FILE AUTHORITY SUBJECT [NAMES]
issue() {
    openssl ecparam -name prime256v1 -genkey -noout -out "$1.key"
    openssl req -x509 -new -key "$1.key" -CA "$shared/tls/$2.crt" -CAkey "$shared/tls/$2.key" -subj "$3" \
        -days 365 -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=clientAuth${4:+,serverAuth} \
        ${4:+-addext "subjectAltName=$4"} -out "$1.crt"
    cat "$shared/tls/$2.crt" >>"$1.crt"
}
own=DNS:$HOSTNAME,DNS:localhost,IP:127.0.0.1,IP:$address

mkdir -p /etc/rancher/{k3s/config.yaml.d,node} $agent/{pod-manifests,etc/{cni/net.d,containerd,kubelet.conf.d}}
openssl rand -hex 16 >/etc/rancher/node/password
cp "$shared"/tls/{server,client}-ca.crt $agent/
issue $agent/client-kubelet client-ca "/O=system:nodes/CN=system:node:$HOSTNAME"
issue $agent/client-kube-proxy client-ca /CN=system:kube-proxy
issue $agent/serving-kubelet server-ca "/CN=$HOSTNAME" "$own"

cat >$agent/etc/containerd/config.toml <<END
version = 2
root = "$agent/containerd"
state = "/run/k3s/containerd"
grpc.address = "/run/k3s/containerd/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "registry.k8s.io/pause:3.10.1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dir = "/usr/lib/cni", conf_dir = "$agent/etc/cni/net.d" }
END
cat >$agent/etc/kubelet.conf.d/00-k3s-defaults.conf <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: false}, webhook: {enabled: true}, x509: {clientCAFile: $agent/client-ca.crt}}
authorization: {mode: Webhook}
tlsCertFile: $agent/serving-kubelet.crt
tlsPrivateKeyFile: $agent/serving-kubelet.key
containerRuntimeEndpoint: unix:///run/k3s/containerd/containerd.sock
staticPodPath: $agent/pod-manifests
providerID: k3s://$HOSTNAME
clusterDNS: [10.43.0.10]
clusterDomain: cluster.local
cgroupRoot: $3
failCgroupV1: false
failSwapOn: false
evictionHard: {memory.available: 100Mi}
imageGCHighThresholdPercent: 100
END

settings=/etc/rancher/k3s/config.yaml
if [ "$HOSTNAME" = "$first" ]; then
    echo "cluster-init: true" >$settings
else
    printf 'server: https://%s\ntoken: %s\n' "$4" "$(<"$shared/token")" >$settings
fi

unit=k3s-agent
if [ "$role" = server ]; then
    unit=k3s
    printf 'tls-san:\n- %s\n' "${4%:*}" >>$settings
    echo "secrets-encryption: true" >/etc/rancher/k3s/config.yaml.d/10-secrets.yaml
    cp -r "$shared" $data/server
    cd $data/server/tls
    issue client-admin client-ca /O=system:masters/CN=system:admin
    issue client-controller client-ca /CN=system:kube-controller-manager
    issue client-scheduler client-ca /CN=system:kube-scheduler
    issue client-kube-apiserver client-ca /O=system:masters/CN=system:apiserver
    issue client-auth-proxy request-header-ca /CN=system:auth-proxy
    issue serving-kube-apiserver server-ca /CN=kube-apiserver \
        "$own,IP:10.43.0.1,IP:${4%:*},DNS:kubernetes,DNS:kubernetes.default,DNS:kubernetes.default.svc,DNS:kubernetes.default.svc.cluster.local"
    issue etcd/client etcd/server-ca /CN=etcd-client
    issue etcd/server-client etcd/server-ca /CN=etcd-server "$own"
    issue etcd/peer-server-client etcd/peer-ca /CN=etcd-peer "$own"
    cat >/etc/rancher/k3s/k3s.yaml <<END
apiVersion: v1
kind: Config
clusters:
- name: default
  cluster: {server: "https://127.0.0.1:6443", certificate-authority-data: $(base64 -w0 server-ca.crt)}
users:
- name: default
  user: {client-certificate-data: $(base64 -w0 client-admin.crt), client-key-data: $(base64 -w0 client-admin.key)}
contexts: [{name: default, context: {cluster: default, user: default}}]
current-context: default
END
fi

# Bash reads the script that its first argument names, so the command line is `k3s server`.
mkdir -p /opt/k3s
cp /etc/rancher/k3s.sh "/opt/k3s/$role"
printf '#!/bin/bash\ncd /opt/k3s && exec -a k3s bash "$@"\n' >/opt/k3s/k3s
chmod +x /opt/k3s/k3s
printf '[Service]\nEnvironmentFile=-%s\nExecStart=/opt/k3s/k3s %s\n' \
    "/etc/systemd/system/$unit.service.env" "$role" >"/etc/systemd/system/$unit.service"
systemctl daemon-reload
systemctl enable $unit
systemctl start $unit
