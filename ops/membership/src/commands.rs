//! `kontiki token`, `member`, `node`, `pod-network` and `rotate`.

pub mod member;
pub mod node;
pub mod pod_network;
pub mod rotate;
pub mod token;
