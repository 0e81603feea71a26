//! PostgreSQL in a StatefulSet, and a client that knows which of its rows were acknowledged.

use std::{
    net::SocketAddr,
    path::Path,
    sync::{
        atomic::{AtomicU16, AtomicU64, Ordering::SeqCst},
        mpsc::{self, Receiver, RecvTimeoutError},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use kontiki_json::{Value, json};
use kontiki_lab::{Host, postgres::Connection};

use super::stage::{STEP_MAX, Stage, text};

const PROGRAM: &str = "/usr/lib/postgresql/15/bin/postgres";
/// A row of random data fills a page.
const ROWS_PER_MIB: u64 = 128;
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
static NEXT_PORT: AtomicU16 = AtomicU16::new(5432);

/// A PostgreSQL database. The table `ledger` holds the client's rows, numbered from 1, and the
/// table `ballast` holds random data.
pub struct Database<'a> {
    pub stage: &'a Stage,
    pub namespace: &'a str,
    name: &'a str,
    port: u16,
    mebibytes: u64,
    acknowledged: AtomicU64,
}

impl<'a> Database<'a> {
    /// Creates the namespace and its StatefulSet `db`, with `mebibytes` of ballast.
    pub fn create(stage: &'a Stage, namespace: &'a str, mebibytes: u64) -> Result<Database<'a>> {
        ensure!(Path::new(PROGRAM).exists(), "{PROGRAM} is missing; run `cargo xtask setup`");
        let object =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
        stage.cluster.apply(&object.to_string())?;
        let port = NEXT_PORT.fetch_add(1, SeqCst);
        let acknowledged = AtomicU64::new(0);
        let database = Database { stage, namespace, name: "db", port, mebibytes, acknowledged };
        database.deploy(&Value::Null)?;
        database.query("CREATE EXTENSION amcheck; CREATE TABLE ledger (id bigint PRIMARY KEY)")?;
        database.fill("ballast", mebibytes)?;
        Ok(database)
    }

    /// Starts another database, whose claim has this `dataSource`.
    pub fn copy(&self, name: &'a str, source: &Value) -> Result<Database<'a>> {
        let port = NEXT_PORT.fetch_add(1, SeqCst);
        let copy = Database { name, port, ..self.restored_in(self.namespace) };
        copy.deploy(source)?;
        Ok(copy)
    }

    /// Returns a handle for the copy that `restore --to` creates. The copy uses the same port, so
    /// it needs another node and must be deleted before the client writes again.
    pub fn restored_in(&self, namespace: &'a str) -> Database<'a> {
        Database { namespace, acknowledged: AtomicU64::new(0), ..*self }
    }

    fn deploy(&self, source: &Value) -> Result<()> {
        let manifest = include_str!("database.yaml")
            .replace("@NAME@", self.name)
            .replace("@NAMESPACE@", self.namespace)
            .replace("@PORT@", &self.port.to_string())
            .replace("@CAPACITY@", &(128 + self.mebibytes + self.mebibytes.min(256)).to_string())
            .replace("@SOURCE@", &source.to_string());
        self.stage.cluster.apply(&manifest).map(drop)
    }

    /// Deletes the StatefulSet and its claim.
    pub fn delete(&self) -> Result<()> {
        self.kontiki(&format!("delete statefulset {}", self.name))?;
        self.kontiki(&format!("delete pvc {}", self.claim())).map(drop)
    }

    /// Runs a `kontiki` command in the database's namespace.
    pub fn kontiki(&self, line: &str) -> Result<String> {
        self.stage.kontiki(&format!("{line} --namespace {}", self.namespace))
    }

    /// Fetches an object from the database's namespace.
    pub fn get(&self, what: &str) -> Result<Value> {
        self.stage.get(&format!("{what} --namespace {}", self.namespace))
    }

    pub fn claim(&self) -> String {
        format!("data-{}-0", self.name)
    }

    /// Returns the name of the database's PersistentVolume.
    pub fn volume(&self) -> Result<String> {
        text(&self.get(&format!("pvc {}", self.claim()))?["spec"]["volumeName"])
    }

    /// Returns the JSON in the annotation `kontiki.dev/NAME` of the database's PersistentVolume, or
    /// null.
    pub fn annotation(&self, name: &str) -> Result<Value> {
        let volume = self.stage.get(&format!("pv {}", self.volume()?))?;
        let key = format!("kontiki.dev/{name}");
        let value = &volume["metadata"]["annotations"][key.as_str()];
        Ok(serde_json::from_str(value.as_str().unwrap_or("null"))?)
    }

    pub fn node(&self) -> Result<String> {
        text(&self.get(&format!("pod {}-0", self.name))?["spec"]["nodeName"])
    }

    pub fn other_node(&self) -> Result<&'static str> {
        Ok(if self.node()? == "w1" { "w2" } else { "w1" })
    }

    /// Takes a VolumeSnapshot, and returns it as a `dataSource` without waiting.
    pub fn begin_snapshot(&self, name: &str) -> Result<Value> {
        let snapshot = json!({
            "apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot",
            "metadata": {"name": name, "namespace": self.namespace},
            "spec": {"source": {"persistentVolumeClaimName": self.claim()}},
        });
        self.stage.cluster.apply(&snapshot.to_string())?;
        Ok(json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": name}))
    }

    pub fn await_snapshot(&self, name: &str) -> Result<()> {
        self.stage.until("the snapshot is ready", || {
            let status = &self.get(&format!("volumesnapshot {name}"))?["status"];
            ensure!(status["readyToUse"] == true && status["error"].is_null(), "{status}");
            Ok(())
        })
    }

    fn connect(&self, host: &Host, limit: Duration) -> Result<Connection> {
        let address = SocketAddr::new(host.address(), self.port);
        Connection::open(self.stage.cluster.lab().lan(), address, limit)
    }

    /// Waits until the database accepts connections, and then runs the query once.
    pub fn query(&self, sql: &str) -> Result<String> {
        let connect = || self.connect(self.stage.host(&self.node()?)?, STEP_MAX);
        let mut connection =
            self.stage.until("the database opens", connect).with_context(|| {
                let lines = [format!("logs {}-0 --tail=20", self.name), "get events".to_owned()];
                lines.map(|line| self.kontiki(&line).unwrap_or_default()).concat()
            })?;
        connection.query(sql).with_context(|| sql.to_owned())
    }

    /// Runs a script in the database's container. The script must not contain quotes.
    pub fn shell(&self, script: &str) -> Result<()> {
        self.query(&format!("COPY (SELECT 1 WHERE false) TO PROGRAM '{script}'")).map(drop)
    }

    /// Creates a table of random data, replacing any table of that name.
    pub fn fill(&self, table: &str, mebibytes: u64) -> Result<()> {
        self.query(&format!("DROP TABLE IF EXISTS {table}"))?;
        self.query(&format!(
            "CREATE TABLE {table} (id bigint PRIMARY KEY, data bytea, digest text);
             ALTER TABLE {table} ALTER data SET STORAGE PLAIN, ALTER digest SET STORAGE PLAIN;
             INSERT INTO {table} SELECT id, data, md5(data) FROM (
                 SELECT id, pg_read_binary_file('/dev/urandom', 0, 8000) AS data
                 FROM generate_series(0, {} - 1) id OFFSET 0) generated",
            mebibytes * ROWS_PER_MIB
        ))?;
        // Without `VACUUM`, the first read would set hint bits and so rewrite every page.
        self.query(&format!("VACUUM {table}"))?;
        self.query("CHECKPOINT").map(drop)
    }

    /// Returns the number of rows that the client knows to be committed.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(SeqCst)
    }

    /// Checks that the ledger has at least `rows` rows without gaps, and that its index and the
    /// ballast are intact. The client must not be writing. Its next write continues after the last
    /// row found.
    pub fn verify(&self, rows: u64) -> Result<()> {
        let number = |sql: &str| anyhow::Ok(self.query(sql)?.parse::<u64>()?);
        let found = number("SELECT count(*) FROM ledger")?;
        let last = number("SELECT coalesce(max(id), 0) FROM ledger")?;
        ensure!(found == last && last >= rows, "{found} rows up to {last}; {rows} were committed");
        self.query("SELECT bt_index_check('ledger_pkey', true)")?;
        let intact = number("SELECT count(*) FROM ballast WHERE md5(data) = digest")?;
        ensure!(intact == self.mebibytes * ROWS_PER_MIB, "{intact} rows of ballast are intact");
        self.acknowledged.store(last, SeqCst);
        Ok(())
    }

    /// Runs `work` while the client commits rows before, during and after it. Returns the result
    /// and the longest time between two commits.
    pub fn under_writes<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<(T, Duration)> {
        thread::scope(|scope| {
            let (running, stopped) = mpsc::channel();
            let writer = scope.spawn(move || self.write(&stopped));
            self.await_commits()?;
            let value = work()?;
            self.await_commits()?;
            drop(running);
            Ok((value, writer.join().expect("the writer does not panic")))
        })
    }

    pub fn await_commits(&self) -> Result<()> {
        let wanted = self.acknowledged() + 10;
        self.stage.until("the database commits", || self.acknowledged() >= wanted)
    }

    fn write(&self, stopped: &Receiver<()>) -> Duration {
        let mut connection = None;
        let mut last = None;
        let mut longest = Duration::ZERO;
        let connect = |worker: &String| {
            self.connect(
                self.stage.host(worker).ok().filter(|host| host.is_on())?,
                Duration::from_secs(10),
            )
            .ok()
        };
        while stopped.recv_timeout(WRITE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let find = || self.stage.cluster.workers().iter().find_map(connect);
            let Some(mut open) = connection.take().or_else(find) else { continue };
            let id = self.acknowledged() + 1;
            // The row lock modifies a ballast page in place, so that an incremental copy cannot
            // skip the ballast's file.
            let sql = format!(
                "INSERT INTO ledger VALUES ({id}) ON CONFLICT DO NOTHING;
                 SELECT id FROM ballast WHERE id = {} FOR UPDATE",
                id * 7919 % (self.mebibytes * ROWS_PER_MIB)
            );
            if open.query(&sql).is_ok() {
                self.acknowledged.store(id, SeqCst);
                let now = Instant::now();
                longest = longest.max(now - last.replace(now).unwrap_or(now));
                connection = Some(open);
            }
        }
        longest
    }
}
