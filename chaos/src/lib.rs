//! Fault injection: real clusters on one machine.
//!
//! [`lab`] makes hosts out of namespaces, and [`cluster`] runs the product on them. [`balancer`] is a
//! load balancer in front of the API servers, [`busybox`] an image with a shell. [`prober`] sends
//! requests at a steady rate and records the responses. [`scenario`] is the demonstration. It watches
//! the cluster with [`view`] and reports with [`progress`]. [`prometheus`] scrapes a cluster.
//! [`address_failover`] is a scenario that a test and a benchmark share.

pub mod address_failover;
pub mod balancer;
pub mod busybox;
pub mod cluster;
pub mod lab;
pub mod prober;
pub mod progress;
pub mod prometheus;
pub mod scenario;
pub mod view;
