//! The whole proxy between real clients and pods.

mod http1;
mod http2;
mod pod_connections;
mod roll_out;
mod stopping;
mod tls;
mod world;
