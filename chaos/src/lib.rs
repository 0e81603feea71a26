//! Scenarios that inject faults into a cluster of [`kontiki_lab`].
//!
//! [`scenario`] is the demonstration, whose result is in [`measurements`]. A test and a benchmark share
//! [`address_failover`], and others [`volume_data`].

pub mod address_failover;
pub mod measurements;
pub mod scenario;
pub mod volume_data;
