#!/bin/bash
# Installs containerd and the kubelet as their packages do, with the files that kubeadm's
# configuration names. Usage: install.sh CGROUP ENCRYPTION_KEY
set -eu
mkdir -p /etc/{containerd,cni/net.d,default,systemd/system/kubelet.service.d} /opt/cni/bin
mkdir -p /etc/kubernetes/{manifests,patches,policies}
cp /usr/lib/cni/{bridge,host-local,loopback,portmap,ptp} /opt/cni/bin/

cat >/etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "registry.k8s.io/pause:3.10.1"
restrict_oom_score_adj = true
disable_apparmor = true
END

cd /etc/systemd/system
printf '[Service]\nExecStart=/usr/bin/containerd\n' >containerd.service
printf '[Service]\nExecStart=/usr/local/bin/kubelet\n' >kubelet.service
cat >kubelet.service.d/10-kubeadm.conf <<'END'
[Service]
Environment="KUBELET_KUBECONFIG_ARGS=--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf"
Environment="KUBELET_CONFIG_ARGS=--config=/var/lib/kubelet/config.yaml"
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=
ExecStart=/usr/local/bin/kubelet $KUBELET_KUBECONFIG_ARGS $KUBELET_CONFIG_ARGS $KUBELET_KUBEADM_ARGS
END

cd /etc/kubernetes/policies
cat >encryption.yaml <<END
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers:
  - aescbc: {keys: [{name: first, secret: "$2"}]}
  - identity: {}
END
cat >audit.yaml <<END
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- level: Metadata
  namespaces: [shop]
  resources: [{group: "", resources: [secrets]}]
- level: None
END

# Probes would fail on a busy machine, and an old etcd does not have their paths.
cd /etc/kubernetes/patches
echo "cgroupRoot: $1" >kubeletconfiguration.yaml
for program in etcd kube-apiserver kube-controller-manager kube-scheduler; do
    cat >"$program.yaml" <<END
spec:
  containers:
  - {name: $program, livenessProbe: null, startupProbe: null, readinessProbe: null}
END
done

systemctl daemon-reload
systemctl enable containerd
systemctl enable kubelet
systemctl start containerd
