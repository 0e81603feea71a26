//! Tests that inject faults into clusters of the lab. They need root.

mod demo;
mod dns;
mod earlier_release;
mod hostile_pods;
mod installed;
mod load_balancer;
mod replacements;
mod upgrade;
mod volume_data;
mod volume_moves;
