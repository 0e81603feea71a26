//! Compares Kontiki's proxy with nginx and Traefik. The proxy under test runs on the first core.
//! The client (h2load) and the backend pod (another nginx) share the second core. The proxies take
//! turns, and each figure is the median over the rounds.

mod routes;
mod servers;

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

use self::servers::{OTHERS_CORE, Server, pinned};
use crate::{
    latency::Latencies,
    report::{Report, mebibytes, side_by_side},
};

/// What to measure.
#[derive(Clone, Debug, clap::Args)]
pub struct IngressArgs {
    /// The program kontiki-ingress-serve
    #[arg(long, default_value = "kontiki-ingress-serve")]
    pub proxy: PathBuf,
    /// Another build of kontiki-ingress-serve to compare requests with
    #[arg(long)]
    pub baseline: Option<PathBuf>,
    /// The program traefik, to compare with it too
    #[arg(long)]
    pub traefik: Option<PathBuf>,
    /// How many routes exist when new ones are added
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub routes: u32,
    /// How often each case is measured
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// Only the cases whose names contain this
    #[arg(default_value = "")]
    pub filter: String,
}

struct Case {
    name: &'static str,
    tls: bool,
    path: &'static str,
    requests: u32,
    /// Further flags for h2load.
    flags: &'static str,
}

const SMALL: Case = Case { name: "", tls: true, path: "small", requests: 80_000, flags: "" };
const CASES: &[Case] = &[
    Case { name: "http1", tls: false, flags: "--h1 -c64", ..SMALL },
    Case { name: "http1_1000_clients", tls: false, flags: "--h1 -c1000", ..SMALL },
    Case { name: "https1", flags: "--h1 -c64", ..SMALL },
    Case { name: "https2", flags: "-c64", ..SMALL },
    Case { name: "https2_8_streams", flags: "-c8 -m8", ..SMALL },
    Case { name: "https2_256_kib", path: "large", requests: 5_000, flags: "-c16", ..SMALL },
    Case { name: "handshakes", requests: 2_000, flags: "--h1 -c16 -Hconnection:close", ..SMALL },
];

/// Names and units of what [`measure`] returns.
const FIGURES: [(&str, &str); 4] =
    [("request_rate", "/s"), ("requests_per_cpu_second", ""), ("p99", "ms"), ("peak_rss", "MiB")];

/// Measures all proxies, and prints a table and a line of JSON for each.
pub async fn run(args: &IngressArgs) -> Result<()> {
    // The servers inherit the limit.
    kontiki_base::open_files::raise()?;
    let directory = tempfile::tempdir()?;
    let directory = directory.path();
    let pod = Server::pod(directory).await?;
    let others = [("traefik", &args.traefik), ("baseline", &args.baseline)];
    let others = others.into_iter().filter(|(_, program)| program.is_some()).map(|(name, _)| name);
    let names = ["kontiki", "nginx"].into_iter().chain(others);
    let mut reports: Vec<_> = names.map(|name| (name.to_owned(), Report::new(name))).collect();
    for case in CASES.iter().filter(|case| case.name.contains(&args.filter)) {
        let mut proxies = vec![
            Server::ours(&args.proxy, Some(&pod)).await?,
            Server::nginx(directory, &pod).await?,
        ];
        if let Some(program) = &args.traefik {
            let all = ["PathPrefix(`/`)".to_owned()];
            servers::route_traefik(directory, &pod, &all, true)?;
            let traefik = Server::traefik(program, directory).await?;
            traefik.serves("any.example").await?;
            proxies.push(traefik);
        }
        if let Some(program) = &args.baseline {
            proxies.push(Server::ours(program, Some(&pod)).await?);
        }
        let mut rounds = vec![Vec::new(); proxies.len()];
        for _ in 0..args.rounds {
            for (proxy, rounds) in proxies.iter().zip(&mut rounds) {
                rounds.push(measure(case, proxy, &directory.join("requests")).await?);
            }
        }
        for ((_, report), mut rounds) in reports.iter_mut().zip(rounds) {
            for (index, (name, unit)) in FIGURES.into_iter().enumerate() {
                rounds.sort_by(|one, other| one[index].total_cmp(&other[index]));
                report.add(&format!("{}_{name}", case.name), rounds[rounds.len() / 2][index], unit);
            }
        }
    }
    if "routes".contains(&args.filter) {
        routes::run(args, directory, &pod, &mut reports).await?;
    }
    write!(std::io::stderr(), "{}", side_by_side(&reports))?;
    for (_, report) in &reports {
        writeln!(std::io::stdout(), "{}", report.json())?;
    }
    Ok(())
}

async fn measure(case: &Case, proxy: &Server, log: &Path) -> Result<[f64; 4]> {
    let (scheme, port) = if case.tls { ("https", proxy.https) } else { ("http", proxy.http) };
    let mut client = pinned(OTHERS_CORE, "h2load");
    client.args(case.flags.split(' ')).arg(format!("-n{}", case.requests));
    client.arg("--log-file").arg(log).arg(format!("{scheme}://127.0.0.1:{port}/{}", case.path));
    fs::write(log, "")?;
    let (before, start) = (proxy.process.usage()?, Instant::now());
    let status = client.stdout(Stdio::null()).status().await?;
    let (seconds, after) = (start.elapsed().as_secs_f64(), proxy.process.usage()?);
    ensure!(status.success(), "h2load failed; Debian has it in nghttp2-client");
    let latencies = successes(&fs::read_to_string(log)?)?;
    let failed = case.requests as usize - latencies.len();
    ensure!(failed == 0, "{}: {failed} requests to {} failed", case.name, proxy.process.name);
    let requests = f64::from(case.requests);
    Ok([
        requests / seconds,
        requests / (after.cpu_seconds - before.cpu_seconds),
        latencies.percentile(99).as_secs_f64() * 1e3,
        mebibytes(after.peak_rss),
    ])
}

/// Reads h2load's log: start, status and microseconds of each request.
fn successes(log: &str) -> Result<Latencies> {
    let mut latencies = Latencies::default();
    for (_, micros) in log.lines().filter_map(|line| line.split_once("\t200\t")) {
        let micros = micros.parse().with_context(|| format!("h2load logged {micros:?}"))?;
        latencies.record(Duration::from_micros(micros));
    }
    Ok(latencies)
}
