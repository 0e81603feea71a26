//! Tests of the lab, and of clusters in it. They need root. Tests of faults are in `chaos/tests`.

mod acme;
mod address_families;
mod bundle;
mod cis;
mod diagnosis;
mod feed;
mod gateway_definitions;
mod hollow;
mod host_ports;
mod ingress_restarts;
mod install_script;
mod kubectl;
mod kubelet_folder;
mod lab;
mod loops;
mod machine;
mod maintenance;
mod package;
mod pod_network;
mod prometheus;
mod release;
mod removal;
mod rollouts;
mod rotation_of_nodes;
mod tutorial;
