//! A cluster with a bucket for its backups and PostgreSQL on local volumes, for tests and a benchmark.

mod bucket;
mod database;
mod stage;

pub use self::{
    bucket::Bucket,
    database::Database,
    stage::{Disks, Stage, text},
};
