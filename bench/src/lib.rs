//! Load generators that use only public protocols, so that any server can be measured. A server is
//! given by its address and credentials, and optionally by process ids whose CPU time and memory are
//! measured.
//!
//! [`api`] measures requests, lists and watches, [`custom`] the same for custom resources, and
//! [`admission`] what policies add. [`ingress`] compares the Ingress with nginx and Traefik.
//! [`schedule`] measures a scheduler and [`workloads`] controllers, with [`nodes`] that exist only
//! as objects; [`kubelets`] report their pods. Each simulated client has its own [`connection`].
//! Results are in a [`report`]. [`store`] measures a store by etcd's API, [`tunnels`] what idle
//! tunnels of agents cost, [`scrape`] what metrics cost, and [`node`] an agent with real
//! containers. [`addresses`] measures how long an address takes to move to another host, and
//! [`envtest`] the test suites of operators. [`volumes`] measures snapshots, moves and backups of a
//! database. [`cluster`] measures servers with thousands of hollow agents, and [`crowd`] a node
//! with thousands of slow clients. [`failover`] measures the loss of the leader, and [`sizing`] small
//! clusters. [`page`] runs the others and writes their figures into the manual.

pub mod addresses;
pub mod admission;
pub mod api;
pub mod cluster;
pub mod connection;
pub mod crowd;
pub mod custom;
pub mod envtest;
pub mod failover;
mod grpc_framing;
pub mod idle;
pub mod ingress;
pub mod kubelets;
pub mod latency;
pub mod load;
pub mod node;
pub mod nodes;
pub mod objects;
pub mod page;
pub mod process;
pub mod report;
pub mod schedule;
pub mod scrape;
pub mod sizing;
pub mod store;
pub mod target;
pub mod tunnels;
pub mod volumes;
pub mod watch;
pub mod workloads;
