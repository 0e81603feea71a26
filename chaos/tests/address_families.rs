//! Clusters with IPv6 alone, and with a second address family that was added later.

mod https;

use std::{
    fs,
    io::{Read, Write},
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use kontiki_chaos::{
    busybox,
    cluster::{Cluster, product},
    lab::{Lab, Options, SHARED_DISK},
};
use kontiki_json::Value;

const STEP_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A port of the outside world that answers with the client's address.
const MIRROR: u16 = 9000;

const PODS: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: default, labels: {app: web}}
spec:
  nodeName: w1
  terminationGracePeriodSeconds: 0
  containers:
  - name: main
    image: kontiki.dev/busybox:1
    command: [httpd, -f, -p, "8080", -h, /etc]
    ports: [{containerPort: 8080, hostPort: 8081}]
    readinessProbe: {httpGet: {path: /hostname, port: 8080}, periodSeconds: 1}
---
apiVersion: v1
kind: Pod
metadata: {name: near, namespace: default, labels: {app: near}}
spec:
  nodeName: w1
  terminationGracePeriodSeconds: 0
  containers: [{name: main, image: kontiki.dev/busybox:1}]
---
apiVersion: v1
kind: Pod
metadata: {name: far, namespace: default, labels: {app: far}}
spec:
  nodeName: s1
  terminationGracePeriodSeconds: 0
  containers: [{name: main, image: kontiki.dev/busybox:1}]
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: default}
spec:
  type: NodePort
  ipFamilyPolicy: PreferDualStack
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080, nodePort: 30080}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, namespace: default}
spec:
  defaultBackend: {service: {name: web, port: {number: 80}}}
"#;

const POLICY: &str = r#"
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web, namespace: default}
spec:
  podSelector: {matchLabels: {app: web}}
  ingress: [{from: [{podSelector: {matchLabels: {app: far}}}]}]
"#;

/// A cluster, and what its objects say.
struct Bed(Cluster);

impl Bed {
    fn new(hosts: &[&str], lab: fn(&Options) -> Result<Lab>) -> Result<Bed> {
        let hosts: Vec<String> = hosts.iter().map(|name| (*name).to_owned()).collect();
        let options = Options { hosts, folder: PathBuf::from("/var/tmp"), keep_disks: false };
        Ok(Bed(Cluster::new(lab(&options)?, product()?, &["s1"], &["w1"])?))
    }

    /// Starts a service, in place of an earlier one.
    fn start(&self, host: &str, words: &[&str]) -> Result<()> {
        if let Some(daemon) = self.0.daemon(host) {
            let runtime = tokio::runtime::Runtime::new()?;
            let status = runtime.block_on(daemon.stop(STEP_MAX));
            ensure!(status.success(), "kontiki on {host} ended with {status}");
        }
        let cgroup = format!("--cgroup-root={}", self.0.lab().host(host)?.pods_cgroup());
        let frequency = "--node-status-update-frequency=500ms";
        let more = [&[&*cgroup, frequency], &SHARED_DISK[..]].concat();
        let words: Vec<String> = words.iter().chain(&more).map(|word| (*word).to_owned()).collect();
        self.0.start(host, &words)
    }

    fn until<T>(&self, what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        let deadline = Instant::now() + STEP_MAX;
        loop {
            match attempt() {
                Ok(value) => return Ok(value),
                Err(error) if Instant::now() > deadline => {
                    return Err(error.context(format!("{what}: not in {STEP_MAX:?}")));
                }
                Err(_) => self.0.check_alive()?,
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn token(&self, words: &[&str]) -> Result<String> {
        let words = [&["token", "create"], words].concat();
        let token = self.until("a token", || self.0.kontiki(&words))?;
        Ok(format!("--token={}", token.trim()))
    }

    fn apply(&self, manifest: &str) -> Result<()> {
        let path = self.0.lab().folder().join("manifest.yaml");
        fs::write(&path, manifest)?;
        self.0.kontiki(&["apply", "-f", &path.display().to_string()]).map(drop)
    }

    fn get(&self, kind: &str, name: &str) -> Result<Value> {
        let text = self.0.kontiki(&["get", kind, name, "-o", "json"])?;
        serde_json::from_str(&text).context("an object")
    }

    /// Waits until both nodes are ready with so many addresses and ranges.
    fn nodes_have(&self, families: usize) -> Result<()> {
        self.until("the nodes have their ranges", || {
            for name in ["s1", "w1"] {
                let node = self.get("node", name)?;
                let addresses = node["status"]["addresses"].as_array().map_or(0, Vec::len);
                let ranges = node["spec"]["podCIDRs"].as_array().map_or(0, Vec::len);
                let all = self.0.kontiki(&["get", "node", name])?;
                // One of the addresses is the name.
                let is_there = (addresses, ranges) == (families + 1, families);
                ensure!(is_there && all.contains(" Ready "), "{all}{node}");
            }
            Ok(())
        })
    }

    fn pods_are_ready(&self) -> Result<()> {
        self.until("the pods are ready", || {
            let pods = self.0.kontiki(&["get", "pods"])?;
            ensure!(pods.matches("1/1").count() == 3, "{pods}");
            Ok(())
        })
    }

    /// What a pod prints.
    fn run(&self, pod: &str, script: &str) -> Result<String> {
        let pod = self.get("pod", pod)?;
        let host = pod["spec"]["nodeName"].as_str().context("a bound pod")?;
        let id = pod["status"]["containerStatuses"][0]["containerID"].as_str();
        let id = id.and_then(|id| id.strip_prefix("containerd://")).context("a container")?;
        busybox::run(&self.0, host, id, script)
    }

    /// Asks from a pod.
    fn ask(&self, pod: &str, url: &str) -> Result<String> {
        self.run(pod, &format!("timeout 5 wget -qO- '{url}'"))
    }

    fn ask_from_outside(&self, url: &str) -> Result<String> {
        self.0.lab().lan().run(&["timeout", "5", "busybox", "wget", "-qO-", url])
    }

    /// Checks every way to the web server, by every address that it has.
    fn check_ways(&self, families: usize) -> Result<()> {
        let web = self.get("pod", "web")?;
        let service = self.get("service", "web")?;
        let pods = texts(&web["status"]["podIPs"], |entry| &entry["ip"]);
        let services = texts(&service["spec"]["clusterIPs"], |entry| entry);
        ensure!(pods.len() == families && services.len() == families, "{web} {service}");
        let names = self.run("far", "nslookup web.default.svc.cluster.local")?;
        for address in &services {
            ensure!(names.contains(address), "{address} is not in {names}");
        }
        let mut urls: Vec<String> = pods.iter().map(|ip| url(ip, 8080)).collect();
        urls.extend(services.iter().map(|ip| url(ip, 80)));
        urls.push("http://web/hostname".to_owned());
        for (from, url) in
            ["near", "far"].iter().flat_map(|from| urls.iter().map(move |u| (from, u)))
        {
            let answer = self.ask(from, url).with_context(|| format!("{from} asks {url}"))?;
            ensure!(answer.trim() == "web", "{from} asks {url}: {answer}");
        }
        self.run("near", "echo | timeout 5 nc kubernetes.default 443 > /dev/null")?;
        let log = self.0.kontiki(&["logs", "near"])?;
        ensure!(log.contains("idle"), "{log}");
        for address in self.0.lab().host("w1")?.addresses() {
            let answer = self.ask_from_outside(&url(&address.to_string(), 8081))?;
            ensure!(answer.trim() == "web", "host port of {address}: {answer}");
        }
        for address in self.0.lab().host("s1")?.addresses() {
            for port in [30080, 80] {
                let url = url(&address.to_string(), port);
                let answer = self.until(&url, || self.ask_from_outside(&url))?;
                ensure!(answer.trim() == "web", "{url}: {answer}");
            }
        }
        // Hosts that forward ignore routers otherwise.
        let setting = ["cat", "/proc/sys/net/ipv6/conf/eth0/accept_ra"];
        let setting = self.0.lab().host("w1")?.run(&setting)?;
        ensure!(setting.trim() == "2", "accept_ra is {setting}");
        self.check_egress()
    }

    /// Packets to the outside have the address of their node.
    fn check_egress(&self) -> Result<()> {
        let lan = self.0.lab().lan();
        let listener = lan.listen(([0u16; 8], MIRROR).into())?;
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let Ok(peer) = stream.peer_addr() else { continue };
                let _ = stream.read(&mut [0; 1024]);
                let _ = write!(stream, "HTTP/1.0 200 OK\r\n\r\n{}", peer.ip().to_canonical());
            }
        });
        for (outside, node) in lan.addresses().iter().zip(self.0.lab().host("w1")?.addresses()) {
            let seen = self.ask("near", &url(&outside.to_string(), MIRROR))?;
            ensure!(seen.trim() == node.to_string(), "{outside} sees {seen}");
        }
        Ok(())
    }

    /// A policy applies to every address.
    fn check_policy(&self) -> Result<()> {
        self.apply(POLICY)?;
        let web = self.get("pod", "web")?;
        for address in texts(&web["status"]["podIPs"], |entry| &entry["ip"]) {
            let url = url(&address, 8080);
            let denied = format!("timeout 1 wget -qO- '{url}' || echo denied");
            self.until(&format!("near is denied at {url}"), || {
                let answer = self.run("near", &denied)?;
                ensure!(answer.contains("denied"), "{answer}");
                Ok(())
            })?;
            self.ask("far", &url)?;
        }
        Ok(())
    }
}

fn url(address: &str, port: u16) -> String {
    if address.contains(':') {
        return format!("http://[{address}]:{port}/hostname");
    }
    format!("http://{address}:{port}/hostname")
}

fn texts(list: &Value, text: fn(&Value) -> &Value) -> Vec<String> {
    let all = list.as_array().into_iter().flatten();
    all.filter_map(|entry| Some(text(entry).as_str()?.to_owned())).collect()
}

#[test]
fn cluster_works_with_ipv6_alone() -> Result<()> {
    let bed = Bed::new(&["s1", "w1", "s2", "s3"], Lab::start_ipv6)?;
    bed.start("s1", &["server", "--cluster-cidr=fd42::/56", "--service-cidr=fd43::/112"])?;
    let (server_token, agent_token) = (bed.token(&["--server"])?, bed.token(&[])?);
    for name in ["s2", "s3"] {
        bed.start(name, &["server", "--no-agent", "--join=fd99::11", &server_token])?;
    }
    bed.start("w1", &["agent", "--join=[fd99::11]:6443", &agent_token])?;
    bed.until("all servers vote", || {
        let members = bed.0.kontiki(&["member", "list", "-o", "json"])?;
        let members: Value = serde_json::from_str(&members)?;
        let members = members["members"].as_array().context("members")?;
        ensure!(members.iter().filter(|member| member["voter"] == true).count() == 3);
        Ok(())
    })?;
    bed.nodes_have(1)?;
    busybox::import(&bed.0, &["s1", "w1"])?;
    bed.apply(PODS)?;
    bed.pods_are_ready()?;
    bed.check_ways(1)?;
    bed.check_policy()
}

#[test]
fn second_address_family_can_be_added() -> Result<()> {
    let bed = Bed::new(&["s1", "w1"], Lab::start)?;
    bed.start("s1", &["server"])?;
    let token = bed.token(&[])?;
    let agent = ["agent", "--join=10.99.0.11", &token];
    bed.start("w1", &agent)?;
    bed.nodes_have(1)?;
    let old = PODS.split("---").nth(3).context("the Service")?;
    let old = old.replace("name: web", "name: old").replace("30080", "30081");
    bed.apply(&old)?;

    let ranges =
        ["--cluster-cidr=10.42.0.0/16,fd42::/56", "--service-cidr=10.43.0.0/16,fd43::/112"];
    bed.start("s1", &[&["server"], &ranges[..]].concat())?;
    bed.until("the server answers", || bed.get("node", "s1"))?;
    bed.start("w1", &agent)?;
    bed.nodes_have(2)?;
    busybox::import(&bed.0, &["s1", "w1"])?;
    bed.apply(PODS)?;
    bed.pods_are_ready()?;
    bed.check_ways(2)?;
    bed.check_https()?;
    bed.check_policy()?;
    // The next change of a Service gives it a second address, if it prefers one.
    for families in 1..=2 {
        let service = bed.get("service", "old")?;
        let addresses = texts(&service["spec"]["clusterIPs"], |entry| entry);
        ensure!(addresses.len() == families, "{service}");
        bed.apply(&old.replace("port: 80,", "port: 81,"))?;
    }
    Ok(())
}
