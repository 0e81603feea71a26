//! The keys in kubeadm's layout, and the configuration that goes with them. Pure.

use anyhow::{Context, Result};
use kontiki_api::KUBERNETES_VERSION;
use kontiki_base::pki::Authority;
use kontiki_command::render::yaml;
use kontiki_config::{ClusterSettings, Component};
use kontiki_json::{Value, json};
use kontiki_pki::Secrets;

use crate::{encryption::Encryption, objects::Converter};

/// Where the folder `pki` belongs. kubeadm mounts it into the pods of the control plane.
const PKI: &str = "/etc/kubernetes/pki";
const ENCRYPTION: &str = "encryption.yaml";
const CLIENT_BUNDLE: &str = "client-ca-bundle.crt";
const ROOT_BUNDLE: &str = "root-ca-bundle.crt";

/// The names in the folder `pki`, with their contents.
pub(crate) type Files = Vec<(&'static str, String)>;

/// What the tokens of service accounts say.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TokenSettings {
    pub issuer: String,
    pub audiences: Vec<String>,
}

pub(crate) fn pki(secrets: &Secrets, encryption: Option<&Encryption>) -> Result<Files> {
    let cluster = secrets.cluster.authority();
    let front_proxy = secrets.front_proxy.authority();
    // Clients of Kontiki's store cannot write objects, but etcd would let their certificates.
    let etcd = Authority::generate("etcd-ca")?;
    let token_keys = [secrets.service_account_key.as_str()].into_iter();
    let public_keys = token_keys.chain(secrets.verifying_keys()).map(public_keys);
    // `ca.crt` has one certificate, because kubeadm lets all in it verify clients, and the
    // controller manager signs with no longer file.
    let bundles =
        [(CLIENT_BUNDLE, secrets.cluster.roots().pem), (ROOT_BUNDLE, secrets.cluster.published())];
    let mut files = Files::from(bundles);
    files.retain(|(_, bundle)| *bundle != cluster.certificate_pem);
    files.extend([
        ("ca.crt", cluster.certificate_pem),
        ("ca.key", cluster.key_pem),
        ("etcd/ca.crt", etcd.certificate_pem),
        ("etcd/ca.key", etcd.key_pem),
        ("front-proxy-ca.crt", front_proxy.certificate_pem),
        ("front-proxy-ca.key", front_proxy.key_pem),
        ("sa.key", secrets.service_account_key.clone()),
        ("sa.pub", public_keys.collect::<Result<String>>()?),
    ]);
    if let Some(clients) = secrets.cluster.client_authority() {
        files.push(("client-ca.crt", clients.certificate_pem));
        files.push(("client-ca.key", clients.key_pem));
    }
    if let Some(encryption) = encryption {
        files.push((ENCRYPTION, yaml(&encryption.configuration())?));
    }
    Ok(files)
}

/// Returns the blocks of a PEM file, with each private key replaced by its public key.
fn public_keys(pem: &str) -> Result<String> {
    const BEGIN: &str = "-----BEGIN ";
    let mut public = String::new();
    for block in pem.split(BEGIN).skip(1) {
        let label = block.split("-----").next().unwrap_or_default();
        let block = format!("{BEGIN}{}\n", block.trim_end());
        if label.ends_with("PRIVATE KEY") {
            let key = rcgen::KeyPair::from_pem(&block).context("a key of service accounts")?;
            public.push_str(&key.public_key_pem());
        } else {
            public.push_str(&block);
        }
    }
    Ok(public)
}

/// Returns kubeadm's configuration, with what `found` has seen in the objects.
pub(crate) fn configuration(
    settings: &ClusterSettings,
    tokens: &TokenSettings,
    pki: &Files,
    found: &Converter,
) -> Result<String> {
    let flag = |name: &str, value: String| json!({"name": name, "value": value});
    let file_flag = |name: &str, file: &str| {
        pki.iter().any(|(own, _)| *own == file).then(|| flag(name, format!("{PKI}/{file}")))
    };
    let mut api_server = vec![
        flag("api-audiences", tokens.audiences.join(",")),
        flag("service-account-issuer", tokens.issuer.clone()),
        flag("service-node-port-range", settings.service_node_port_range.to_string()),
    ];
    api_server.extend(file_flag("client-ca-file", CLIENT_BUNDLE));
    api_server.extend(file_flag("encryption-provider-config", ENCRYPTION));
    let mut controllers: Vec<Value> = Vec::from_iter(file_flag("root-ca-file", ROOT_BUNDLE));
    for range in &settings.cluster_cidr {
        let (family, size) = match range.addr().is_ipv4() {
            true => ("-ipv4", settings.fixed.node_cidr_mask_size_ipv4),
            false => ("-ipv6", settings.fixed.node_cidr_mask_size_ipv6),
        };
        // kubeadm reads the flags with a family only for two ranges.
        let family = if settings.cluster_cidr.len() > 1 { family } else { "" };
        controllers.push(flag(&format!("node-cidr-mask-size{family}"), size.to_string()));
    }
    // kubeadm would otherwise taint the node. It keeps the taints that the Node has.
    let mut init = json!({
        "apiVersion": "kubeadm.k8s.io/v1beta4",
        "kind": "InitConfiguration",
        "nodeRegistration": {"taints": []},
    });
    if let Some(name) = &found.first_server {
        init["nodeRegistration"]["name"] = json!(name.as_str());
    }
    if let Some(port) = found.api_port {
        init["localAPIEndpoint"] = json!({"bindPort": port});
    }
    let mut cluster = json!({
        "apiVersion": "kubeadm.k8s.io/v1beta4",
        "kind": "ClusterConfiguration",
        "kubernetesVersion": KUBERNETES_VERSION,
        "certificatesDir": PKI,
        "networking": {
            "dnsDomain": settings.cluster_domain.as_str(),
            "podSubnet": texts(&settings.cluster_cidr).join(","),
            "serviceSubnet": texts(&settings.service_cidr).join(","),
        },
        "apiServer": {"certSANs": texts(&found.addresses), "extraArgs": api_server},
        "controllerManager": {"extraArgs": controllers},
    });
    let mut kubelet = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "clusterDomain": settings.cluster_domain.as_str(),
        "failSwapOn": false,
    });
    if found.has_other_dns {
        cluster["dns"] = json!({"disabled": true});
        kubelet["clusterDNS"] = json!(texts(&settings.cluster_dns));
    }
    if !settings.runs(Component::Proxy) {
        cluster["proxy"] = json!({"disabled": true});
    }
    Ok(format!("{}---\n{}---\n{}", yaml(&init)?, yaml(&cluster)?, yaml(&kubelet)?))
}

fn texts<T: ToString>(values: impl IntoIterator<Item = T>) -> Vec<String> {
    values.into_iter().map(|value| value.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use kontiki_pki::Root;

    use super::*;

    fn settings() -> ClusterSettings {
        let text = r#"{"clusterCidr": ["10.42.0.0/16"], "serviceCidr": ["10.43.0.0/16"],
            "clusterDns": ["10.43.0.10"], "clusterDomain": "a.test", "serviceNodePortRange": "80-90"}"#;
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn kubeadm_keeps_the_node_the_port_and_the_add_ons_as_they_are() {
        let tokens = TokenSettings { issuer: "a".into(), audiences: Vec::new() };
        let plain = configuration(&settings(), &tokens, &Files::new(), &Converter::default());
        let plain = plain.unwrap();
        assert!(plain.contains("taints: []") && plain.contains("failSwapOn: false"), "{plain}");
        assert!(!plain.contains("disabled"), "{plain}");

        let settings = ClusterSettings { disabled: Some(vec![Component::Proxy]), ..settings() };
        let found = Converter {
            has_other_dns: true,
            api_port: Some(7443),
            first_server: Some("c1".to_owned()),
            ..Converter::default()
        };
        let text = configuration(&settings, &tokens, &Files::new(), &found).unwrap();
        for expected in [
            "name: c1",
            "bindPort: 7443",
            "dns:\n  disabled: true",
            "proxy:\n  disabled: true",
            "10.43.0.10",
        ] {
            assert!(text.contains(expected), "{expected} is not in {text}");
        }
    }

    #[test]
    fn imported_keys_get_their_flags_and_no_more_trust() {
        let company = Authority::generate("company").unwrap();
        let (servers, signed) = company.successor("servers").unwrap();
        let chain = format!("{signed}{}", company.certificate_pem);
        let servers = Authority { certificate_pem: chain.clone(), ..servers };
        let clients = Authority::generate("clients").unwrap();
        let cluster = Root::imported(&servers).unwrap();
        let cluster = cluster.with_clients(Root::imported(&clients).unwrap());
        let plain = Secrets::generate().unwrap();
        let older = vec![company.key_pem + &public_keys(&clients.key_pem).unwrap()];
        let signing_key = plain.service_account_key.clone();
        let now = k8s_openapi::jiff::Timestamp::UNIX_EPOCH;
        let front_proxy = plain.front_proxy.clone();
        let imported = Secrets::imported(cluster, front_proxy, signing_key, older, now).unwrap();

        let files = pki(&imported, None).unwrap();
        let file = |name: &str| files.iter().find(|(own, _)| *own == name).unwrap().1.clone();
        assert_eq!(file("ca.crt"), signed);
        assert_eq!(file(CLIENT_BUNDLE), signed + &clients.certificate_pem);
        assert_eq!(file(ROOT_BUNDLE), chain);
        assert_eq!(file("sa.pub").matches("BEGIN PUBLIC KEY").count(), 3);
        assert!(!file("sa.pub").contains("PRIVATE"));
        assert_ne!(file("etcd/ca.crt"), imported.store.authority().certificate_pem);

        let tokens =
            TokenSettings { issuer: "a".into(), audiences: vec!["a".into(), "k3s".into()] };
        for (files, has_bundles) in [(files.clone(), true), (pki(&plain, None).unwrap(), false)] {
            let text = configuration(&settings(), &tokens, &files, &Converter::default()).unwrap();
            assert!(text.contains("a,k3s") && text.contains("dnsDomain: a.test"), "{text}");
            for flag in ["client-ca-file", "root-ca-file"] {
                assert_eq!(text.contains(flag), has_bundles, "{text}");
            }
        }
    }
}
