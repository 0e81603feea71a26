//! Black-box tests: they start the `kontiki` binary and use it from outside.

mod backups;
mod etcd;
mod etcd_parity;
mod explain;
mod grpc;
mod product;
mod rotation;
mod ui;
