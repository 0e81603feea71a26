//! What network policies cost: the time from a change to the rules in the kernel, and the time of a
//! packet, by the number of policies.
//!
//! It needs root, and uses network namespaces of its own, which end with it.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    os::fd::AsRawFd,
    process::{Command, ExitCode},
    sync::Arc,
    time::{Duration, Instant},
};

use k8s_openapi::api::networking::v1::NetworkPolicy;
use kontiki_api::Object;
use kontiki_client::ObjectKey;
use kontiki_json::{Value, json};
use kontiki_netproxy::{
    command,
    policy::{Cluster, PodInfo, Table},
};

const INSIDE: &str = "KONTIKI_BENCH_INSIDE";
const NAMESPACES: usize = 100;
const LOCAL_PODS: usize = 110;
const OTHER_PODS: usize = 5_000;
/// Different numbers of policies; the last one is that of the changes.
const POLICIES: [usize; 4] = [1, 10, 100, 1_000];
const CHANGES: usize = 600;
const ROUNDS: usize = 9;
const PACKETS_PER_ROUND: u32 = 10_000;

const SETUP: &str = "
set -e
mount -t tmpfs none /run/netns 2>/dev/null || { mkdir -p /run/netns; mount -t tmpfs none /run/netns; }
sysctl -qw net.ipv4.ip_forward=1
for last in 2 3; do
  ip netns add pod$last; ip link add veth$last type veth peer name eth0 netns pod$last
  ip addr add 10.42.0.1/32 dev veth$last; ip link set veth$last up
  ip -n pod$last addr add 10.42.0.$last/32 dev eth0; ip -n pod$last link set eth0 up
  ip route add 10.42.0.$last/32 dev veth$last
  ip -n pod$last route add 10.42.0.1 dev eth0; ip -n pod$last route add default via 10.42.0.1
done
";

fn main() -> ExitCode {
    if std::env::var_os(INSIDE).is_none() {
        let mut unshare = Command::new("unshare");
        unshare.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        let program = std::env::current_exe().expect("this program has a file");
        let status = unshare.arg(program).env(INSIDE, "1").status().expect("unshare is installed");
        return if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    let output = Command::new("bash").args(["-c", SETUP]).output().expect("bash is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    changes();
    packets();
    ExitCode::SUCCESS
}

#[expect(clippy::print_stdout, reason = "this is the result")]
fn report(row: &str, figures: &Value) {
    println!("{}", json!({"bench": "policies", "row": row, "figures": figures.clone()}));
}

/// Measures changes, each from the observed object to the end of its transaction.
fn changes() {
    let mut cluster = cluster(POLICIES[POLICIES.len() - 1]);
    let mut table = Table::new();
    let all = write(&mut table, &mut cluster);
    report("all", &json!({"s": all.as_secs_f64()}));
    for (what, change) in [
        ("remote_pod", remote_pod as fn(&mut Cluster, usize)),
        ("local_labels", local_pod),
        ("rules", policy_rules),
    ] {
        let mut times: Vec<Duration> = (0..CHANGES)
            .map(|number| {
                let start = Instant::now();
                change(&mut cluster, number);
                write(&mut table, &mut cluster);
                start.elapsed()
            })
            .collect();
        times.sort_unstable();
        let at = |percent: usize| times[times.len() * percent / 100].as_secs_f64() * 1000.0;
        report(what, &json!({"p50_ms": at(50), "p99_ms": at(99)}));
    }
}

/// Measures requests and responses between two pods. The numbers of policies take turns.
fn packets() {
    let server = within("pod3", || UdpSocket::bind("10.42.0.3:80")).expect("a free port");
    std::thread::spawn(move || {
        let mut buffer = [0; 8];
        while let Ok((length, peer)) = server.recv_from(&mut buffer) {
            let _ = server.send_to(&buffer[..length], peer);
        }
    });
    let client = within("pod2", || UdpSocket::bind("10.42.0.2:0")).expect("a free port");
    client.connect("10.42.0.3:80".parse::<SocketAddr>().expect("constant")).expect("a route");
    client.set_read_timeout(Some(Duration::from_secs(5))).expect("not zero");
    let mut times = vec![Vec::new(); POLICIES.len()];
    for _ in 0..ROUNDS {
        for (count, times) in POLICIES.into_iter().zip(&mut times) {
            write(&mut Table::new(), &mut cluster(count));
            let start = Instant::now();
            for _ in 0..PACKETS_PER_ROUND {
                client.send(b"x").expect("a route");
                client.recv(&mut [0; 8]).expect("the policies allow it");
            }
            times.push(start.elapsed() / PACKETS_PER_ROUND);
        }
    }
    for (count, times) in POLICIES.into_iter().zip(times) {
        // Other programs only add to the time, so the shortest round counts.
        let least = times.iter().min().expect("there are rounds").as_secs_f64() * 1e6;
        report(&format!("round_trip_{count}"), &json!({"us": least}));
    }
}

fn write(table: &mut Table, cluster: &mut Cluster) -> Duration {
    let start = Instant::now();
    let text = table.change(cluster);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let written = runtime.expect("a runtime").block_on(command::run("nft", &["-f", "-"], &text));
    written.unwrap_or_else(|error| panic!("{error}"));
    start.elapsed()
}

/// A cluster with pods on this and other nodes. Pod `n` is in namespace `n % 100`, and one of ten
/// applications there. The first policy is that of the pod that packets are sent to.
fn cluster(policies: usize) -> Cluster {
    let mut cluster = Cluster::new("n1");
    cluster.set_ranges(vec!["10.42.0.0/24".parse().expect("constant")]);
    for namespace in 0..NAMESPACES {
        let labels = [("team".to_owned(), (namespace % 10).to_string())].into();
        cluster.set_namespace(&namespace.to_string(), Some(&labels));
    }
    (0..LOCAL_PODS + OTHER_PODS)
        .for_each(|number| set_pod(&mut cluster, number, number / 100 % 10));
    (1..=policies).for_each(|number| set_policy(&mut cluster, number, 80));
    cluster
}

fn set_pod(cluster: &mut Cluster, number: usize, app: usize) {
    let (key, object) = pod(number, app);
    cluster.set_pod(&key, Some(&Arc::new(object)));
}

fn pod(number: usize, app: usize) -> (ObjectKey, PodInfo) {
    let (node, index) = if number < LOCAL_PODS {
        (0, number)
    } else {
        ((number - LOCAL_PODS) / 100 + 1, (number - LOCAL_PODS) % 100)
    };
    let key = ObjectKey::new((number % NAMESPACES).to_string(), format!("p{number}"));
    let object = PodInfo::from_value(json!({
        "metadata": {
            "namespace": key.namespace, "name": key.name, "labels": {"app": app.to_string()},
        },
        "spec": {"nodeName": format!("n{}", node + 1)},
        "status": {"phase": "Running", "podIPs": [{"ip": format!("10.42.{node}.{}", index + 2)}]},
    }));
    (key, object.expect("a pod"))
}

/// Sets policy `n`, which selects one application of namespace `n % 100`. It allows ingress from
/// another application there, from a team's namespaces and from an IP block.
fn set_policy(cluster: &mut Cluster, number: usize, port: usize) {
    let app = number / NAMESPACES % 10;
    let key = ObjectKey::new((number % NAMESPACES).to_string(), format!("policy{number}"));
    let policy = NetworkPolicy::from_value(json!({
        "metadata": {"namespace": key.namespace, "name": key.name},
        "spec": {
            "podSelector": {"matchLabels": {"app": app.to_string()}},
            "ingress": [{
                "from": [
                    {"podSelector": {"matchLabels": {"app": ((app + 1) % 10).to_string()}}},
                    {"namespaceSelector": {"matchLabels": {"team": "0"}}},
                    {"ipBlock": {"cidr": "192.0.2.0/24", "except": ["192.0.2.7/32"]}},
                ],
                "ports": [{"port": port, "protocol": "UDP"}, {"port": 443}],
            }],
        },
    }));
    cluster.set_policy(&key, Some(&policy.expect("a policy")));
}

fn remote_pod(cluster: &mut Cluster, number: usize) {
    let (key, object) = pod(LOCAL_PODS + number / 2, 1);
    let object = Arc::new(object);
    cluster.set_pod(&key, (number % 2 == 1).then_some(&object));
}

fn local_pod(cluster: &mut Cluster, number: usize) {
    set_pod(cluster, number % LOCAL_PODS, number % 9 + 1);
}

fn policy_rules(cluster: &mut Cluster, number: usize) {
    set_policy(cluster, number % LOCAL_PODS + 1, 1_000 + number);
}

/// Runs `work` on a thread in the network of a pod.
fn within<T: Send>(place: &str, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            let file = std::fs::File::open(format!("/run/netns/{place}"))?;
            #[expect(unsafe_code, reason = "a system call on the calling thread alone")]
            let entered = unsafe { libc::setns(file.as_raw_fd(), libc::CLONE_NEWNET) };
            if entered == 0 { work() } else { Err(io::Error::last_os_error()) }
        });
        thread.join().expect("no thread panics")
    })
}
