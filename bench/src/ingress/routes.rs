//! Many routes, each with a host and a Service of its own: how soon a new one is served, and how much
//! memory the proxy has then. Kontiki gets watch events, the others a file. No API server takes part.

use std::{
    ops::Range,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use kontiki_json::{Value, json};
use tokio::io::AsyncWriteExt;

use super::{
    IngressArgs,
    servers::{Server, route_traefik},
};
use crate::{
    latency::Latencies,
    report::{Report, mebibytes},
};

/// Lets a proxy finish the work of one change before the next.
const PAUSE: Duration = Duration::from_millis(500);

/// How a proxy gets its routes.
#[derive(Clone, Copy, PartialEq)]
enum Source {
    HttpRoutes,
    Ingresses,
    Nginx,
    Traefik,
}

/// `reports` are those of Kontiki, nginx and Traefik.
pub(super) async fn run(
    args: &IngressArgs,
    directory: &Path,
    pod: &Server,
    reports: &mut [(String, Report)],
) -> Result<()> {
    for (source, report, case) in [
        (Source::HttpRoutes, 0, "routes"),
        (Source::Ingresses, 0, "routes_of_ingresses"),
        (Source::Nginx, 1, "routes"),
        (Source::Traefik, 2, "routes"),
    ] {
        let mut proxy = match (source, &args.traefik) {
            (Source::HttpRoutes | Source::Ingresses, _) => Server::ours(&args.proxy, None).await?,
            (Source::Nginx, _) => Server::reloading_nginx(directory).await?,
            (Source::Traefik, None) => continue,
            (Source::Traefik, Some(program)) => {
                route_traefik(directory, pod, &[rule(0)], false)?;
                Server::traefik(program, directory).await?
            }
        };
        tokio::time::sleep(PAUSE).await;
        add(source, &mut proxy, 0..args.routes, directory, pod).await?;
        proxy.serves(&host(args.routes - 1)).await?;
        let report = &mut reports[report].1;
        report.add(&format!("{case}_unused_rss"), mebibytes(proxy.process.usage()?.rss), "MiB");
        // A route that has had a request has metrics and a connection to its pod.
        for index in 0..args.routes {
            proxy.serves(&host(index)).await?;
        }
        let mut latencies = Latencies::default();
        for index in args.routes..args.routes + args.rounds {
            tokio::time::sleep(PAUSE).await;
            add(source, &mut proxy, index..index + 1, directory, pod).await?;
            let start = Instant::now();
            proxy.serves(&host(index)).await?;
            latencies.record(start.elapsed());
        }
        report.add_ms(&format!("{case}_new_p50"), latencies.percentile(50));
        report.add_ms(&format!("{case}_new_max"), latencies.max());
        // The worker of nginx shares the configuration with the master.
        report.add(&format!("{case}_rss"), mebibytes(proxy.process.usage()?.rss), "MiB");
    }
    Ok(())
}

fn host(index: u32) -> String {
    format!("app-{index}.example")
}

fn rule(index: u32) -> String {
    format!("Host(`{}`)", host(index))
}

async fn add(
    source: Source,
    proxy: &mut Server,
    new: Range<u32>,
    directory: &Path,
    pod: &Server,
) -> Result<()> {
    let all = |text: fn(u32) -> String| (0..new.end).map(text).collect::<Vec<_>>();
    match source {
        Source::Nginx => proxy.reload(directory, pod, &all(host)),
        Source::Traefik => route_traefik(directory, pod, &all(rule), false),
        Source::HttpRoutes | Source::Ingresses => {
            let input = proxy.child.stdin.as_mut().context("the proxy has no input")?;
            for (plural, object) in new.flat_map(|index| objects(source, index, pod.http)) {
                input.write_all(format!("{plural} {object}\n").as_bytes()).await?;
            }
            Ok(())
        }
    }
}

fn objects(source: Source, index: u32, port: u16) -> [(&'static str, Value); 3] {
    let name = format!("app-{index}");
    let metadata = json!({
        "namespace": "default", "name": name, "uid": format!("{index:036}"), "generation": 1,
        "resourceVersion": (index + 2).to_string(), "creationTimestamp": "2026-01-01T00:00:00Z",
    });
    let service = json!({"metadata": metadata, "spec": {"ports": [{"port": 80}]}});
    let mut slice = json!({
        "metadata": metadata, "addressType": "IPv4", "ports": [{"name": "", "port": port}],
        "endpoints": [{"addresses": ["127.0.0.1"]}],
    });
    slice["metadata"]["labels"] = json!({"kubernetes.io/service-name": name});
    let (plural, spec) = if source == Source::Ingresses {
        let backend = json!({"service": {"name": name, "port": {"number": 80}}});
        let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
        let rules = json!([{"host": host(index), "http": {"paths": paths}}]);
        ("ingresses", json!({"ingressClassName": "kontiki", "rules": rules}))
    } else {
        let rules = json!([{
            "matches": [{"path": {"type": "PathPrefix", "value": "/"}}],
            "backendRefs": [{"group": "", "kind": "Service", "name": name, "port": 80, "weight": 1}],
        }]);
        let parents =
            json!([{"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "web"}]);
        ("httproutes", json!({"parentRefs": parents, "hostnames": [host(index)], "rules": rules}))
    };
    let route = json!({"metadata": metadata, "spec": spec});
    [("services", service), ("endpointslices", slice), (plural, route)]
}
