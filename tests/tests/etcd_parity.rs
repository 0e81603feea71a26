//! Compatibility with etcd: the same random history of requests runs against three Kontiki members
//! and a real etcd, and the responses are compared.
//!
//! The comparison leaves out these intended differences:
//!
//! - A transaction that deletes an open-ended range (`range_end` of one zero byte) and puts a key
//!   in that range is refused, as with any other range. etcd writes the key twice.
//! - A put with two errors may report either error.
//! - A negative revision in a range request means the latest revision, even within a transaction.
//!   A negative revision filter means no filter.
//! - An unknown sort order is refused, as in newer versions of etcd.
//! - With no sort order and a sort target other than the key, all keys are sorted. etcd applies
//!   the limit first.
//! - The id of a watch that a compaction has ended can be reused at once.
//! - Several revisions for one watch may come in one response.
//!
//! `KONTIKI_PARITY_SEED` and `KONTIKI_PARITY_STEPS` select another or a longer history.
//! `KONTIKI_ETCD` names an etcd to use instead of Debian's. `KONTIKI_PARITY_STAND_IN` names an etcd
//! that takes Kontiki's place, to show how etcd differs from itself.

mod answer;
mod etcdctl;
mod generate;
mod histories;
mod pair;
mod side;
mod special;
mod step;
mod watching;
