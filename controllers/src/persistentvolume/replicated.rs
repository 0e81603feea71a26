//! Replicated volumes: the leader creates the objects and asks for takeovers, and the kubelets of
//! the two copies do the rest.

mod conversion;
mod failover;
mod moves;
mod nodes;
mod placement;
mod replacement;
mod settings;
mod standbys;
#[cfg(test)]
mod tests;
mod users;

pub(crate) use self::{
    conversion::Converter, failover::Failover, placement::Provisioner, standbys::Standbys,
};

const NAME: &str = "replicated-volume-controller";
