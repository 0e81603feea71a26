//! Tests of the lab, and of clusters in it. They need root.

mod address_families;
mod diagnosis;
mod dns;
mod hostile_pods;
mod kubectl;
mod lab;
mod load_balancer;
mod package;
mod pod_network;
mod prometheus;
mod rotation_of_nodes;
mod tutorial;
mod upgrade;
mod volume_moves;
