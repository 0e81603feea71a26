//! The product as its users meet it: processes, files, verbs, and the real kubectl.

mod access;
mod audit;
mod backups;
mod bad_input;
mod cluster_settings;
mod controllers;
mod custom_scale;
mod demonstration;
mod envtest;
mod informers;
mod manifests;
mod manifests_dir;
mod node_names;
mod one_server;
mod operator;
mod own_routes;
mod python;
mod rejoin;
mod scheduling;
mod store_bench;
mod three_servers;
mod upstream;
mod verbs;
mod volumes;
mod witness;
mod workloads;
