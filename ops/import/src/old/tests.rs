//! The layouts of kubeadm and k3s, in folders that stand for hosts.

use std::fs;

use kontiki_base::pki::{Authority, CertificateRequest, Usage, signing_request};
use tempfile::TempDir;

use super::{
    control_plane::{API_SERVER, move_manifests, paused_folder},
    *,
};

fn host(files: &[(&str, &str)]) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    add(root.path(), files);
    root
}

fn add(root: &Path, files: &[(&str, &str)]) {
    for (path, text) in files {
        let path = at(root, path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
}

fn refusal(root: &TempDir) -> String {
    format!("{:#}", Installation::below(root.path()).err().unwrap())
}

const API_SERVER_POD: &str = "
metadata: {name: kube-apiserver, namespace: kube-system}
spec:
  containers:
  - command:
    - kube-apiserver
    - --secure-port=8443
    - --audit-policy-file=/audit/policy.yaml
    - --audit-log-path=/audit/logs/api.log
    - --client-ca-file=/pki/ca.crt
    - --requestheader-client-ca-file=/pki/front.crt
    - --tls-cert-file=/pki/api.crt
    - --service-account-signing-key-file=/pki/sa.key
    volumeMounts:
    - {name: policy, mountPath: /audit}
    - {name: logs, mountPath: /audit/logs}
  volumes:
  - {name: policy, hostPath: {path: /etc/audit}}
  - {name: logs, hostPath: {path: /var/log/audit/}}
";
const MANAGER_POD: &str = "
metadata: {name: kube-controller-manager, namespace: kube-system}
spec:
  containers:
  - command: [kube-controller-manager]
    args: [--cluster-signing-cert-file=/pki/ca.crt, --cluster-signing-key-file=/pki/ca.key]
";

const KUBELET_DROP_IN: &str = "
[Service]
Environment=\"FILES=--config=/var/lib/kubelet/config.yaml --config-dir=/etc/kubelet.d\"
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
EnvironmentFile=-/etc/default/kubelet
ExecStart=
ExecStart=/usr/bin/kubelet $FILES $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS
";

fn kubeadm_host() -> TempDir {
    host(&[
        ("/etc/kubernetes/kubelet.conf", ""),
        ("/lib/systemd/system/kubelet.service", "[Service]\nExecStart=/usr/bin/kubelet\n"),
        ("/lib/systemd/system/kubelet.service.d/10-kubeadm.conf", KUBELET_DROP_IN),
        ("/etc/kubernetes/manifests/kube-apiserver.yaml", API_SERVER_POD),
        ("/etc/kubernetes/manifests/kube-apiserver.yaml.bak", API_SERVER_POD),
        ("/etc/kubernetes/manifests/kube-controller-manager.yaml", MANAGER_POD),
        ("/etc/kubernetes/manifests/vip.yaml", "metadata: {name: vip, namespace: kube-system}"),
        ("/var/lib/kubelet/config.yaml", "containerRuntimeEndpoint: unix:///run/crio.sock"),
        ("/var/lib/kubelet/kubeadm-flags.env", "KUBELET_KUBEADM_ARGS=\"--max-pods=50\"\n"),
        ("/etc/default/kubelet", "#KUBELET_EXTRA_ARGS=--v=9\nKUBELET_EXTRA_ARGS=--max-pods 70\n"),
    ])
}

#[test]
fn kubeadm_has_the_same_flags_with_host_paths_while_it_is_paused() {
    let root = kubeadm_host();
    for is_paused in [false, true] {
        let old = Installation::below(root.path()).unwrap();
        let control = old.control.as_ref().unwrap();
        let flags = &control.plane.api_server;
        assert_eq!(flags.get("audit-policy-file"), Some("/etc/audit/policy.yaml"));
        assert_eq!(flags.get("audit-log-path"), Some("/var/log/audit/api.log"));
        assert_eq!(control.local_address, "127.0.0.1:8443");
        assert_eq!(old.kubelet.flags.get("max-pods"), Some("70"));
        assert_eq!(old.runtime_socket, Path::new("/run/crio.sock"));
        assert_eq!(old.other_static_pods(), [old.static_pods.join("vip.yaml")]);
        assert_eq!(old.is_api_server_held(), is_paused);
        move_manifests(&old.static_pods, &paused_folder(&old.static_pods), &[API_SERVER]).unwrap();
    }
}

#[test]
fn guards_in_drop_ins_are_carried_over_and_those_of_the_runtime_are_named() {
    let root = kubeadm_host();
    let runtimes =
        "[plugins.cri.containerd.runtimes.runc.options]\n[plugins.cri.registry.mirrors]\n";
    add(root.path(), &[("/etc/containerd/config.toml", runtimes)]);
    assert!(Installation::below(root.path()).unwrap().runtime_settings.is_empty());
    let own = "Environment=LIMIT=500\nExecStart=/bin/kubelet $FILES --pod-max-pids=${LIMIT}\n";
    add(
        root.path(),
        &[
            ("/etc/systemd/system/kubelet.service.d/20-own.conf", own),
            ("/etc/kubelet.d/more/1.conf", "seccompDefault: true"),
            ("/etc/containerd/config.toml", "  [plugins.cri.containerd.runtimes.gvisor]\n"),
            ("/lib/systemd/system/containerd.service", "Environment=https_proxy=http://u:p@proxy"),
        ],
    );
    let (settings, findings) = Installation::below(root.path()).unwrap().node_settings();
    let text = crate::settings::render(&settings);
    assert!(text.contains("pod-max-pids: 500") && text.contains("seccomp-default: true"), "{text}");
    let expected =
        "registries or runtimes in /etc/containerd/config.toml, the variable https_proxy.";
    assert!(findings.last().unwrap().text.ends_with(expected), "{findings:?}");
}

#[test]
fn unknown_layouts_are_refused() {
    assert!(refusal(&host(&[])).contains("no other layout is known"));
    let manager = "/etc/kubernetes/manifests/kube-controller-manager.yaml";
    for (file, expected) in [
        (("/var/lib/rancher/k3s/agent/kubelet.kubeconfig", ""), "its flags are unknown"),
        (("/etc/default/kubelet", "KUBELET_EXTRA_ARGS=--root-dir=/srv/k"), "--root-dir /srv/k"),
        ((manager, &MANAGER_POD.replace("/pki/ca.key", "")), "external CA"),
        ((manager, &MANAGER_POD.replace("[kube-controller-manager]", "[sh]")), "directly"),
    ] {
        let root = kubeadm_host();
        add(root.path(), &[file]);
        assert!(refusal(&root).contains(expected), "{}", refusal(&root));
    }
}

#[test]
fn k3s_has_the_flags_of_its_variables_its_files_and_its_unit() {
    let unit = "[Service]\nEnvironmentFile=-/etc/systemd/system/%N.service.env\n\
                ExecStart=/usr/local/bin/k3s \\\n    server \\\n\t'-d' \\\n\t'/srv/my k3s' \\\n\
                \t'--tls-san=c' \\\n\n";
    let variables = "K3S_URL='https://first:6443'\nK3S_RESOLV_CONF='/loses'\n";
    let root = host(&[
        ("/etc/systemd/system/k3s.service", unit),
        ("/etc/systemd/system/k3s.service.env", variables),
        ("/etc/rancher/k3s/config.yaml", "tls-san: [a]\nresolv-conf: /wins\nhttps-listen-port: 1"),
        (
            "/etc/rancher/k3s/config.yaml.d/1.YML",
            "node-external-ip: 192.0.2.1\nnode-ip: 10.0.0.1\ntls-san+: b\nhttps-listen-port: 7443\n",
        ),
        ("/etc/rancher/k3s/config.yaml.d/2.yaml", "# nothing\n"),
        ("/etc/rancher/k3s/config.yaml.d/zz-kontiki-import.yaml", "disable-apiserver: true\n"),
        ("/srv/my k3s/server/tls/server-ca.key", ""),
    ]);
    let old = Installation::below(root.path()).unwrap();
    let control = old.control.unwrap();
    assert_eq!(control.settings["tls-san"], serde_json::json!(["a", "b", "c"]));
    assert_eq!(control.settings["advertise-address"], "192.0.2.1");
    assert_eq!(control.ports, [7443, 7444]);
    assert_eq!(control.plane.k3s.get("resolv-conf"), Some("/wins"));
    assert_eq!(old.further_servers, ["first:6443"]);
    assert!(!old.k3s.unwrap().has_etcd);
}

#[test]
fn keys_of_k3s_are_taken_with_older_token_keys_and_without_the_company_root() {
    let company = Authority::generate("company").unwrap();
    let (clients, signed) = company.successor("clients").unwrap();
    let servers = Authority::generate("servers").unwrap();
    let names = ["kubernetes.default", "api.example"].map(str::to_owned).into();
    let serving =
        CertificateRequest::serving("api", names, vec![[10, 0, 0, 1].into()], Usage::Server);
    let [current, older] = [(); 2].map(|()| signing_request().unwrap().1);
    let parameters =
        "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n";
    let root = host(&[("/etc/systemd/system/k3s.service", "ExecStart=/bin/k3s server")]);
    let tls = at(root.path(), "/var/lib/rancher/k3s/server/tls");
    add(
        &tls,
        &[
            ("server-ca.crt", &servers.certificate_pem),
            ("server-ca.key", &format!("{parameters}{}", servers.key_pem)),
            ("client-ca.crt", &format!("{signed}{}", company.certificate_pem)),
            ("client-ca.key", &clients.key_pem),
            ("request-header-ca.crt", &company.certificate_pem),
            ("request-header-ca.key", &company.key_pem),
            ("serving-kube-apiserver.crt", &servers.issue(&serving).unwrap().chain_pem),
            ("service.key", &format!("{current}{older}")),
        ],
    );
    let key_files = Installation::below(root.path()).unwrap().control.unwrap().key_files;

    let secrets = key_files.secrets().unwrap();
    assert_eq!(secrets.service_account_key, current);
    assert_eq!(secrets.verifying_keys(), [older]);
    assert_eq!(secrets.cluster.roots().pem, format!("{}{signed}", servers.certificate_pem));
    assert_eq!(key_files.further_client_cas().unwrap(), company.certificate_pem);
    let names = ["kubernetes.default", "api.example", "10.0.0.1"];
    assert_eq!(key_files.serving_names().unwrap(), names);

    add(&tls, &[("serving-kube-apiserver.crt", &company.issue(&serving).unwrap().chain_pem)]);
    assert!(key_files.secrets().err().unwrap().to_string().contains("is not signed by"));
}
