//! Real clusters on one machine, for tests, benchmarks and the chaos suite. It needs root.
//!
//! A [`Lab`] makes hosts out of namespaces, and [`cluster`] runs the product on them:
//!
//! ```no_run
//! let cluster = kontiki_lab::cluster::Cluster::builder().servers(3).workers(2).start()?;
//! cluster.lab().power_off("s2")?;
//! cluster.kontiki(&["get", "nodes"])?;
//! # anyhow::Ok(())
//! ```
//!
//! [`balancer`] is a load balancer in front of the API servers, [`busybox`] an image with a shell.
//! [`prober`] sends requests at a steady rate and records the responses, [`view`] watches objects,
//! [`prometheus`] scrapes a cluster, [`postgres`] is a client of a database, and [`progress`] prints
//! the steps of a scenario. [`tutorial`] reads the manual's tutorial.

pub mod balancer;
pub mod busybox;
pub mod cluster;
mod daemon;
pub mod disk;
mod host;
mod lab;
mod namespaces;
pub mod postgres;
pub mod preload;
pub mod prober;
pub mod progress;
pub mod prometheus;
mod registry;
pub mod tutorial;
pub mod view;
mod wire;

pub use self::{
    daemon::{Daemon, Signal, send},
    host::{Host, LOCAL_VOLUMES},
    lab::{Lab, Options},
    namespaces::Network,
    registry::left_behind,
    wire::Cut,
};
