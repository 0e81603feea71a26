//! Clients that commit numbered rows, and know which of them were acknowledged.
//!
//! Each guest has a client, which waits for its answer however long that takes. So a row that a
//! former writer acknowledges after a takeover is noticed.

use std::{
    collections::BTreeSet,
    net::{Shutdown, SocketAddr, TcpStream},
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use anyhow::{Result, ensure};
use kontiki_lab::postgres::Connection;

use super::SOON;
use crate::{
    cluster::Cluster,
    guest::{self, Guest, LIMIT},
};

/// This many rows show that a database works. Fewer may have been under way before.
const ROWS_MIN: usize = 10;
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
const CONNECT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Ledger(Mutex<State>);

#[derive(Default)]
struct State {
    last_number: u64,
    /// The rows that were acknowledged, each with its guest.
    acknowledged: Vec<(u64, &'static str)>,
    /// The clients' sockets, through which their waits are ended.
    sockets: [Option<TcpStream>; 3],
}

/// A moment by a guest's own clock.
pub(super) struct Mark {
    pub(super) guest: Guest,
    seconds: String,
    last_number: u64,
}

fn connect(guest: Guest) -> Result<TcpStream> {
    Ok(TcpStream::connect_timeout(
        &SocketAddr::new(guest.address.parse()?, 5432),
        CONNECT_INTERVAL,
    )?)
}

fn query(cluster: &Cluster, guest: Guest, sql: &str) -> Result<String> {
    let open = || Connection::start(connect(guest)?, LIMIT);
    cluster.wait("the database opens", open)?.query(sql)
}

impl Ledger {
    /// Makes the table, or goes on after the rows of an earlier run.
    pub(super) fn open(cluster: &Cluster, writer: Guest) -> Result<Ledger> {
        let sql = "CREATE TABLE IF NOT EXISTS ledger (id bigint PRIMARY KEY,
                guest inet DEFAULT inet_server_addr(), began timestamptz DEFAULT clock_timestamp());
            SELECT coalesce(max(id), 0) FROM ledger";
        let last_number = query(cluster, writer, sql)?.parse()?;
        Ok(Ledger(Mutex::new(State { last_number, ..State::default() })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no client panics")
    }

    pub(super) fn under_writes<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let is_over = &AtomicBool::new(false);
        thread::scope(|scope| {
            let clients = [0, 1, 2].map(|index| {
                scope.spawn(move || {
                    while !is_over.load(SeqCst) {
                        // Errors are what the faults cause.
                        let _ = self.write(index, is_over);
                        thread::sleep(CONNECT_INTERVAL);
                    }
                })
            });
            let outcome = work();
            is_over.store(true, SeqCst);
            while clients.iter().any(|client| !client.is_finished()) {
                self.hang_up();
                thread::sleep(WRITE_INTERVAL);
            }
            outcome
        })
    }

    fn write(&self, index: usize, is_over: &AtomicBool) -> Result<()> {
        let guest = guest::ALL[index];
        let socket = connect(guest)?;
        // Without probes, a client would never learn that its guest has lost power.
        let keepalive = socket2::TcpKeepalive::new().with_time(Duration::from_secs(5));
        let keepalive = keepalive.with_interval(Duration::from_secs(5)).with_retries(120);
        socket2::SockRef::from(&socket).set_tcp_keepalive(&keepalive)?;
        self.state().sockets[index] = Some(socket.try_clone()?);
        let mut connection = Connection::start(socket, LIMIT)?;
        while !is_over.load(SeqCst) {
            let number = {
                let mut state = self.state();
                state.last_number += 1;
                state.last_number
            };
            connection.query(&format!("INSERT INTO ledger VALUES ({number})"))?;
            self.state().acknowledged.push((number, guest.name));
            thread::sleep(WRITE_INTERVAL);
        }
        Ok(())
    }

    fn hang_up(&self) {
        for socket in self.state().sockets.iter().flatten() {
            // The call fails if the connection has ended already.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }

    pub(super) fn wait_for_rows(&self, cluster: &Cluster, guest: Guest) -> Result<()> {
        let before = self.state().acknowledged.len();
        cluster.wait_every(SOON, &format!("{} acknowledges rows", guest.name), || {
            let state = self.state();
            let new = state.acknowledged[before..].iter().filter(|(_, by)| *by == guest.name);
            ensure!(new.count() >= ROWS_MIN, "there are too few");
            Ok(())
        })
    }

    pub(super) fn mark(&self, guest: Guest) -> Result<Mark> {
        let seconds = guest.run("date +%s.%N")?;
        Ok(Mark { guest, seconds, last_number: self.state().last_number })
    }

    /// Logs the longest time since the mark in which its guest has begun no row.
    pub(super) fn report_pause(&self, cluster: &Cluster, mark: &Mark) -> Result<()> {
        let Mark { guest: Guest { name, address, .. }, seconds, last_number } = mark;
        let sql = format!(
            "SELECT round(extract(epoch FROM max(pause)), 1) FROM (
                SELECT began - lag(began, 1, to_timestamp({seconds})) OVER (ORDER BY id) AS pause
                FROM ledger WHERE id > {last_number} AND host(guest) = '{address}') AS pauses"
        );
        let pause = query(cluster, mark.guest, &sql)?;
        cluster.progress.log(&format!("writes paused for {pause} s by the clock of {name}"));
        Ok(())
    }

    /// Fails unless the database has every row that was ever acknowledged.
    pub(super) fn verify(&self, cluster: &Cluster, writer: Guest) -> Result<()> {
        let listed = query(cluster, writer, "SELECT string_agg(id::text, ' ') FROM ledger")?;
        let found = listed.split(' ').map(str::parse).collect::<Result<BTreeSet<u64>, _>>()?;
        let state = self.state();
        let lost =
            Vec::from_iter(state.acknowledged.iter().filter(|(row, ..)| !found.contains(row)));
        ensure!(lost.is_empty(), "acknowledged rows are lost: {lost:?}");
        cluster
            .progress
            .log(&format!("all {} acknowledged rows are there", state.acknowledged.len()));
        Ok(())
    }
}
