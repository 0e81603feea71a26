//! Only lets time pass, to check a cluster under whatever else the machine does.

use super::{Fault, Scope, Target};

pub(super) const FAULT: Fault = Fault {
    name: "wait",
    description: "nothing is injected",
    scope: Scope::Cluster,
    targets: &[Target::Servers],
    effects: &[],
    inject: |fault| fault.hold(),
};
