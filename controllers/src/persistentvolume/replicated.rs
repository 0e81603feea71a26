//! Replicated volumes: the leader creates the objects and asks for takeovers, and the kubelets of
//! the two copies do the rest.

mod failover;
mod placement;
#[cfg(test)]
mod tests;

pub(crate) use self::{failover::Failover, placement::Provisioner};

const NAME: &str = "replicated-volume-controller";
