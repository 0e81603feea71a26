//! Tests of the lab, and of clusters in it. They need root. Tests of faults are in `chaos/tests`.

mod address_families;
mod diagnosis;
mod host_ports;
mod kubectl;
mod lab;
mod package;
mod pod_network;
mod prometheus;
mod rotation_of_nodes;
mod tutorial;
