//! Images that are made on the spot from upstream's programs, under the names that kubeadm expects.

use anyhow::{Context, Result};
use kontiki_json::json;
use kontiki_lab::{Host, busybox};

use super::site::{Site, at_once};

/// The versions of the programs, as tags of images.
pub(super) struct Versions {
    pub(super) kubernetes: String,
    pub(super) etcd: String,
    pub(super) dns: String,
}

impl Versions {
    pub(super) fn read(site: &Site) -> Result<Versions> {
        let word_after = |line: &str, prefix: &str| -> Result<String> {
            let printed = site.line(site.lab.lan(), line)?;
            let word = printed.strip_prefix(prefix).and_then(|rest| rest.split_whitespace().next());
            Ok(word.with_context(|| format!("{line} printed no version: {printed}"))?.to_owned())
        };
        Ok(Versions {
            kubernetes: word_after("kubeadm version --output=short", "")?,
            etcd: format!("{}-0", word_after("etcd --version", "etcd Version:")?),
            dns: format!("v{}", word_after("coredns -version", "CoreDNS-")?),
        })
    }
}

pub(super) struct Image {
    name: String,
    entrypoint: &'static [&'static str],
    programs: Vec<String>,
}

impl Image {
    /// An image with one of upstream's programs.
    pub(super) fn of_program(program: &str, tag: &str) -> Image {
        let mut programs = vec![format!("/usr/local/bin/{program}")];
        programs
            .extend((program == "kube-proxy").then(|| "/usr/sbin/xtables-nft-multi".to_owned()));
        Image { name: format!("registry.k8s.io/{program}:{tag}"), entrypoint: &[], programs }
    }

    /// The images that the nodes of every distribution need.
    pub(super) fn basics(versions: &Versions) -> Vec<Image> {
        let shell = vec!["/bin/busybox".to_owned()];
        vec![
            Image { name: busybox::IMAGE.to_owned(), entrypoint: &[], programs: shell.clone() },
            Image {
                name: "registry.k8s.io/pause:3.10.1".to_owned(),
                entrypoint: &["/bin/sleep", "2147483647"],
                programs: shell,
            },
            Image {
                name: format!("registry.k8s.io/coredns/coredns:{}", versions.dns),
                entrypoint: &["/bin/coredns"],
                programs: vec!["/usr/local/bin/coredns".to_owned()],
            },
        ]
    }

    /// Makes the archive, and returns its path.
    fn make(&self, site: &Site) -> Result<String> {
        let archive = site.file(&format!("{}.tar", self.name.replace(['/', ':'], "-")));
        let entrypoint = json!(self.entrypoint).to_string();
        let mut arguments = vec![archive.as_str(), &self.name, &entrypoint];
        arguments.extend(self.programs.iter().map(String::as_str));
        site.script(site.lab.lan(), include_str!("host/image.sh"), &arguments)?;
        Ok(archive)
    }
}

/// Makes the images, and gives them to the containerd at `socket` of each host.
pub(super) fn load(site: &Site, images: &[Image], hosts: &[Host], socket: &str) -> Result<()> {
    let ctr = format!("ctr --address={socket} --namespace=k8s.io");
    for host in hosts {
        site.until("containerd answers", || site.line(host, &format!("{ctr} version")))?;
    }
    at_once(images, |image| {
        let archive = image.make(site)?;
        for host in hosts {
            site.line(host, &format!("{ctr} images import --no-unpack {archive}"))?;
        }
        Ok(std::fs::remove_file(archive)?)
    })
}
