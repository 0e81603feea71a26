//! Clients that use the cluster all the time, and measure how long it fails them.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    path::PathBuf,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use kontiki_bench::report::Report;
use kontiki_lab::postgres::Connection;

use super::{site::Site, workloads::DATABASE_PORT};
use crate::server::Server;

const INTERVAL: Duration = Duration::from_millis(200);
const ANSWER_MAX: Duration = Duration::from_secs(2);
const WEB_PORT: u16 = 30080;

/// The clients, which end when this is dropped.
pub(super) struct Clients {
    records: Vec<(&'static str, Arc<Mutex<Record>>)>,
    acknowledged: Arc<AtomicU64>,
}

/// When a client was served.
struct Record {
    last_success: Instant,
    longest_gap: Duration,
}

impl Clients {
    pub(super) fn start(site: &Site) -> Result<Clients> {
        let mut clients = Clients { records: Vec::new(), acknowledged: Arc::default() };
        clients.add(site, "API", api_reader(site.file("admin.conf").into())?)?;
        let web = SocketAddr::new(site.first().address(), WEB_PORT);
        clients.add(site, "web", move || read_page(web))?;
        let database = SocketAddr::new(site.worker().address(), DATABASE_PORT);
        clients.add(site, "database", row_writer(database, clients.acknowledged.clone()))?;
        Ok(clients)
    }

    fn add(
        &mut self,
        site: &Site,
        name: &'static str,
        mut request: impl FnMut() -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let record = Record { last_success: Instant::now(), longest_gap: Duration::ZERO };
        let record = Arc::new(Mutex::new(record));
        let shared: Weak<_> = Arc::downgrade(&record);
        self.records.push((name, record));
        let network = site.lab.lan().network()?;
        thread::spawn(move || {
            network.enter().expect("an open network can be entered");
            while let Some(record) = shared.upgrade() {
                if request().is_ok() {
                    let mut record = record.lock().expect("no panics");
                    record.longest_gap = record.longest_gap.max(record.last_success.elapsed());
                    record.last_success = Instant::now();
                }
                thread::sleep(INTERVAL);
            }
        });
        Ok(())
    }

    /// The number of rows that the database has acknowledged. They are numbered from 1.
    pub(super) fn acknowledged(&self) -> u64 {
        self.acknowledged.load(SeqCst)
    }

    /// Fails unless each client was served after this time.
    pub(super) fn check_served(&self, since: Instant) -> Result<()> {
        for (name, record) in &self.records {
            ensure!(record.lock().expect("no panics").last_success > since, "{name} is down");
        }
        Ok(())
    }

    /// Returns each client's longest wait since the previous call, which may still last.
    pub(super) fn take_gaps(&self, during: &str) -> Report {
        let mut report = Report::new(format!("interruptions.{during}"));
        for (name, record) in &self.records {
            let mut record = record.lock().expect("no panics");
            let gap = std::mem::take(&mut record.longest_gap).max(record.last_success.elapsed());
            report.add(name, gap.as_secs_f64(), "s");
        }
        report
    }
}

fn api_reader(kubeconfig: PathBuf) -> Result<impl FnMut() -> Result<()>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut connected = None;
    Ok(move || {
        runtime.block_on(async {
            // A client that has failed is replaced, so that its back-off is not measured.
            let server = connected.take().map_or_else(|| Server::new(&kubeconfig), Ok)?;
            let request = server.get("/api/v1/namespaces/shop/configmaps/prices");
            ensure!(tokio::time::timeout(ANSWER_MAX, request).await??.is_success());
            connected = Some(server);
            Ok(())
        })
    })
}

fn read_page(address: SocketAddr) -> Result<()> {
    let mut socket = TcpStream::connect_timeout(&address, ANSWER_MAX)?;
    socket.set_read_timeout(Some(ANSWER_MAX))?;
    socket.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut page = String::new();
    socket.read_to_string(&mut page)?;
    ensure!(page.ends_with("shop\n"));
    Ok(())
}

fn row_writer(address: SocketAddr, acknowledged: Arc<AtomicU64>) -> impl FnMut() -> Result<()> {
    let connect =
        move || Connection::start(TcpStream::connect_timeout(&address, ANSWER_MAX)?, ANSWER_MAX);
    let mut connected = None;
    move || {
        let mut connection = connected.take().map_or_else(connect, Ok)?;
        let id = acknowledged.load(SeqCst) + 1;
        connection.query(&format!("INSERT INTO ledger VALUES ({id}) ON CONFLICT DO NOTHING"))?;
        acknowledged.store(id, SeqCst);
        connected = Some(connection);
        Ok(())
    }
}
