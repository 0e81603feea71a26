//! Tests that uploads and WebSockets through the Ingress survive a restart of the node's process.

use std::{
    fs,
    io::{self, Read, Write},
    net::{IpAddr, SocketAddr, TcpStream},
    process::Command,
    thread,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use kontiki_lab::cluster::{Cluster, product};
use socket2::{Domain, Socket, Type};

use crate::gateway_definitions;

const STEP_MAX: Duration = Duration::from_secs(60);
const OBJECTS: &str = "
{apiVersion: v1, kind: Service, metadata: {name: echo}, spec: {ports: [{port: 80}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: echo, labels: {kubernetes.io/service-name: echo}}
addressType: IPv4
ports: [{name: '', port: 8000}]
endpoints: [{addresses: [BACKEND]}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: echo}
spec: {defaultBackend: {service: {name: echo, port: {number: 80}}}}
";
const GATEWAY: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec: {gatewayClassName: kontiki, listeners: [{name: http, port: 80, protocol: HTTP}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: echo}
spec: {parentRefs: [{name: edge}], rules: [{backendRefs: [{name: echo, port: 80}]}]}
";
const UPGRADE: &str = "Connection: upgrade\r\nUpgrade: websocket\r\n\r\n";
/// An upload chunk that is large enough to be stored in a file.
const CHUNK: &[u8] = &[b'x'; 0x20000];
/// A script that uploads two chunks over HTTP/2, one before the restart and one after it. A chunk
/// is larger than a pipe's buffer, so `/run/half-sent` appears only once curl has begun its
/// request.
const HTTP2_UPLOAD: &str = r#"
chunk() { head -c 131072 /dev/zero | tr '\0' x; }
{ chunk; touch /run/half-sent; until [ -e /run/restarted ]; do sleep 0.1; done; chunk; } |
    curl --silent --show-error --fail --insecure --noproxy '*' --http2 --upload-file - https://NODE/upload
"#;

fn read_head(stream: &mut TcpStream) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        head.push(byte[0].into());
    }
    Ok(head)
}

/// Echoes a WebSocket, and accepts an upload of two chunks.
fn serve(mut stream: TcpStream) -> io::Result<()> {
    if read_head(&mut stream)?.starts_with("GET") {
        write!(stream, "HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}")?;
        return io::copy(&mut &stream, &mut &stream).map(drop);
    }
    let mut body = vec![0; 2 * CHUNK.len()];
    stream.read_exact(&mut body)?;
    assert!(body == CHUNK.repeat(2));
    stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
}

fn start_backend(cluster: &Cluster) -> Result<()> {
    let backend = SocketAddr::new(cluster.lab().lan().address(), 8000);
    let listener = cluster.lab().lan().listen(backend)?;
    listener.set_nonblocking(false)?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(|| serve(stream));
        }
    });
    cluster.apply(&OBJECTS.replace("BACKEND", &backend.ip().to_string()))?;
    Ok(())
}

fn send(cluster: &Cluster, address: IpAddr, head: &str) -> Result<TcpStream> {
    let node = SocketAddr::new(address, 80);
    let mut stream = cluster.lab().lan().network()?.run(|| TcpStream::connect(node))?;
    stream.set_read_timeout(Some(STEP_MAX))?;
    stream.write_all(head.as_bytes())?;
    Ok(stream)
}

fn open_websocket(cluster: &Cluster, address: IpAddr) -> Result<TcpStream> {
    cluster.eventually_blocking("a WebSocket opens", STEP_MAX, || {
        let mut stream =
            send(cluster, address, &format!("GET / HTTP/1.1\r\nHost: a\r\n{UPGRADE}"))?;
        let head = read_head(&mut stream)?;
        ensure!(head.starts_with("HTTP/1.1 101"), "{head}");
        Ok(stream)
    })
}

fn send_chunk(upload: &mut TcpStream, chunk: &[u8]) -> io::Result<()> {
    upload.write_all(&[format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat())
}

fn wait_for_drains_to_end(cluster: &Cluster) -> Result<()> {
    cluster.eventually_blocking("no process drains", STEP_MAX / 4, || {
        let names = cluster.lab().host("s1")?.run(&["sh", "-c", "cat /proc/[0-9]*/comm"])?;
        ensure!(!names.contains("ingress-drain"), "{names}");
        Ok(())
    })
}

fn connections_outlive(cluster: &Cluster, restart: impl FnOnce() -> Result<()>) -> Result<()> {
    let node = cluster.lab().host("s1")?.address();
    let mut websocket = open_websocket(cluster, node)?;
    let mut upload = send(
        cluster,
        node,
        "PUT / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nTransfer-Encoding: chunked\r\n\r\n",
    )?;
    assert!(read_head(&mut upload)?.starts_with("HTTP/1.1 100"));
    send_chunk(&mut upload, CHUNK)?;
    let lan = cluster.lab().lan();
    lan.run(&["rm", "-f", "/run/half-sent", "/run/restarted"])?;
    let script = HTTP2_UPLOAD.replace("NODE", &node.to_string());
    let curl = lan.spawn("curl", Command::new("sh").args(["-c", &script]))?;
    cluster.eventually_blocking("curl uploads", STEP_MAX, || lan.run(&["ls", "/run/half-sent"]))?;
    restart()?;
    // The old process no longer accepts connections, so this one reaches the new process.
    open_websocket(cluster, node)?;

    websocket.write_all(b"still here\r\n\r\n")?;
    assert_eq!(read_head(&mut websocket)?, "still here\r\n\r\n");
    send_chunk(&mut upload, CHUNK)?;
    send_chunk(&mut upload, b"")?;
    assert!(read_head(&mut upload)?.starts_with("HTTP/1.1 204"));
    lan.run(&["touch", "/run/restarted"])?;
    let status = cluster.run(async |_| Ok(curl.wait().await))?;
    ensure!(status.success(), "{}", lan.log_tail("curl"));
    drop((websocket, upload));
    wait_for_drains_to_end(cluster)
}

#[test]
fn connections_outlive_an_upgrade_and_a_restart_for_the_time_that_is_set() -> Result<()> {
    let mut cluster = Cluster::builder().servers(1).agents_on(&["s1"]).build()?;
    let [installed, next, log] =
        ["kontiki", "next", "access.log"].map(|name| cluster.lab().directory().join(name));
    ensure!(Command::new("strip").arg(product()?).arg("-o").arg(&installed).status()?.success());
    cluster.set_binary(installed.clone());
    cluster.add_flags("s1", &[&format!("--ingress-access-log={}", log.display())]);
    cluster.form()?;
    start_backend(&cluster)?;
    let stop = || cluster.run(async |cluster| cluster.stop_service("s1", STEP_MAX).await);

    fs::copy(&installed, &next)?;
    fs::File::options().append(true).open(&next)?.write_all(b"\0")?;
    fs::rename(&next, &installed)?;
    let upgrade = || cluster.kontiki(&["upgrade", "--settle=1s"]).map(drop);
    connections_outlive(&cluster, upgrade).map_err(|error| cluster.with_logs(error))?;

    cluster.add_flags("s1", &["--ingress-drain-timeout=3s"]);
    let restart = || stop().and_then(|()| cluster.start("s1", &cluster.arguments("s1")?));
    connections_outlive(&cluster, restart).map_err(|error| cluster.with_logs(error))?;
    let lines = fs::read_to_string(&log)?;
    for request in ["PUT / HTTP/1.1\" 204", "PUT /upload HTTP/2.0\" 204"] {
        assert_eq!(lines.matches(request).count(), 2, "{lines}");
    }

    let mut websocket = open_websocket(&cluster, cluster.lab().host("s1")?.address())?;
    websocket.set_read_timeout(Some(STEP_MAX / 2))?;
    stop()?;
    assert_eq!(read_head(&mut websocket).unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    wait_for_drains_to_end(&cluster)
}

fn echo(websocket: &mut TcpStream) -> io::Result<()> {
    websocket.write_all(b"still here\r\n\r\n")?;
    assert_eq!(read_head(websocket)?, "still here\r\n\r\n");
    Ok(())
}

/// Waits until clients send the packets for both addresses of the pool to `host`, and opens a
/// WebSocket to each.
fn open_websockets_through(cluster: &Cluster, host: &str) -> Result<Vec<TcpStream>> {
    let link = cluster.lab().host(host)?.run(&["ip", "-brief", "link", "show", "eth0"])?;
    let mac = link.split_whitespace().nth(2).context("a MAC address")?;
    let mut websockets = Vec::new();
    for address in ["10.99.0.200", "fd99::200"] {
        let lan = cluster.lab().lan();
        let target = SocketAddr::new(address.parse()?, 80);
        cluster.eventually_blocking("the address has moved", STEP_MAX, || {
            lan.network()?.run(|| TcpStream::connect_timeout(&target, Duration::from_secs(1)))?;
            let neighbour = lan.run(&["ip", "neigh", "show", address])?;
            ensure!(neighbour.contains(mac), "{neighbour}");
            Ok(())
        })?;
        websockets.push(open_websocket(cluster, target.ip())?);
    }
    Ok(websockets)
}

/// Connects to the pool's IPv4 address, always from the same port, and sends a request head.
fn send_from_fixed_port(cluster: &Cluster, head: &str) -> Result<TcpStream> {
    let network = cluster.lab().lan().network()?;
    let mut stream = cluster.eventually_blocking("the port is free", STEP_MAX, || {
        network.run(|| {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
            socket.bind(&SocketAddr::from(([0; 4], 20_001)).into())?;
            socket.connect(&SocketAddr::from(([10, 99, 0, 200], 80)).into())?;
            Ok(TcpStream::from(socket))
        })
    })?;
    stream.set_read_timeout(Some(STEP_MAX))?;
    stream.write_all(head.as_bytes())?;
    Ok(stream)
}

#[test]
fn connections_to_the_pool_outlive_the_move_of_their_address() -> Result<()> {
    let cluster = Cluster::builder()
        .servers(1)
        .workers(2)
        .server_flags(&[
            "--cluster-cidr=10.42.0.0/16,fd42::/56",
            "--service-cidr=10.43.0.0/16,fd43::/112",
            "--load-balancer-pool=10.99.0.200-10.99.0.200,fd99::200-fd99::200",
        ])
        .node_flags(&["--ingress-drain-timeout=10m"])
        .start()?;
    let stop = |host: &str| cluster.run(async |cluster| cluster.stop_service(host, STEP_MAX).await);
    let start = |host: &str| cluster.start(host, &cluster.arguments(host)?);
    let steps = || -> Result<()> {
        stop("w2")?;
        start_backend(&cluster)?;
        gateway_definitions::install(&cluster)?;
        cluster.eventually_blocking("the kinds are served", STEP_MAX, || cluster.apply(GATEWAY))?;
        let mut on_first = open_websockets_through(&cluster, "w1")?;
        // This leaves a conntrack entry on w1, for a port that the client then uses with w2.
        send_from_fixed_port(&cluster, "TRACE / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")?
            .read_to_end(&mut Vec::new())?;

        start("w2")?;
        stop("w1")?;
        let mut on_second = open_websockets_through(&cluster, "w2")?;
        let mut reused =
            send_from_fixed_port(&cluster, &format!("GET / HTTP/1.1\r\nHost: a\r\n{UPGRADE}"))?;
        assert!(read_head(&mut reused)?.starts_with("HTTP/1.1 101"));
        on_second.push(reused);
        on_first.iter_mut().try_for_each(echo).context("after the first move")?;

        start("w1")?;
        stop("w2")?;
        open_websockets_through(&cluster, "w1")?;
        on_first.iter_mut().chain(&mut on_second).try_for_each(echo).context("after the second")?;

        // The restarted leader does not know who held the addresses before, and sends announcements
        // five times a second. The connections must survive those announcements.
        stop("s1")?;
        start("s1")?;
        cluster.eventually_blocking("the leader is back", STEP_MAX, || cluster.apply(GATEWAY))?;
        for _ in 0..10 {
            thread::sleep(Duration::from_millis(200));
            on_second.iter_mut().try_for_each(echo).context("after the leader's restart")?;
        }

        // w1 may still have a TIME_WAIT socket for the reused port, and would send it no reset.
        on_second.pop();
        cluster.lab().power_off("w2")?;
        for websocket in &mut on_second {
            assert_eq!(echo(websocket).unwrap_err().kind(), io::ErrorKind::ConnectionReset);
        }
        Ok(())
    };
    steps().map_err(|error| cluster.with_logs(error))
}
