//! A snapshot for etcd: its database, followed by the database's SHA-256.
//!
//! The bucket `key` maps each revision to the key and value that it wrote. Each key gets a revision
//! of its own, and all of them count as compacted, so that clients that stay up list again.

mod bolt;

use std::{
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Seek, Write},
};

use kontiki_base::digest::Sha256;
use prost::Message;

use self::bolt::Database;

/// More than the cluster can have written since the exported revision.
const REVISION_LEAP: u64 = 1_000_000_000;
/// etcd's tools expect these besides `key` and `meta`.
const EMPTY_BUCKETS: [&str; 8] =
    ["alarm", "auth", "authRoles", "authUsers", "cluster", "lease", "members", "members_removed"];

/// The fields of etcd's `mvccpb.KeyValue` that a key without a lease has.
#[derive(Message)]
struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(uint64, tag = "2")]
    create_revision: u64,
    #[prost(uint64, tag = "3")]
    mod_revision: u64,
    #[prost(uint64, tag = "4")]
    version: u64,
    #[prost(bytes = "vec", tag = "5")]
    value: Vec<u8>,
}

pub(crate) struct Snapshot {
    database: Database<BufWriter<File>>,
    revision: u64,
}

impl Snapshot {
    /// Begins a snapshot whose revisions are all above `known`. The file must be readable too.
    pub(crate) fn new(file: File, known: u64) -> io::Result<Snapshot> {
        let database = Database::new(BufWriter::new(file))?;
        Ok(Snapshot { database, revision: known + REVISION_LEAP })
    }

    pub(crate) fn put(&mut self, key: &str, value: Vec<u8>) -> io::Result<()> {
        self.revision += 1;
        let record = KeyValue {
            key: key.into(),
            create_revision: self.revision,
            mod_revision: self.revision,
            version: 1,
            value,
        };
        self.database.put(encode_revision(self.revision), record.encode_to_vec())
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.database.end_bucket("key")?;
        for key in ["finishedCompactRev", "scheduledCompactRev"] {
            self.database.put(key.into(), encode_revision(self.revision))?;
        }
        self.database.end_bucket("meta")?;
        for name in EMPTY_BUCKETS {
            self.database.end_bucket(name)?;
        }
        let mut file = self.database.finish()?.into_inner()?;
        file.rewind()?;
        let mut hash = Sha256::default();
        let mut reader = BufReader::new(&file);
        while let piece @ [_, ..] = reader.fill_buf()? {
            hash.update(piece);
            let length = piece.len();
            reader.consume(length);
        }
        file.write_all(&hash.finalize())
    }
}

/// Encodes a revision with the sub-revision 0.
fn encode_revision(revision: u64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat()
}
