//! Authorization: RBAC and the node authorizer.

pub mod attributes;
pub mod bootstrap_policy;
pub mod node;
pub mod rbac;

use kontiki_api::user::MASTERS;

pub use attributes::Attributes;

use std::str::FromStr;

use crate::ObjectReader;
use rbac::Policy;

/// An authorization mode, with the names of kube-apiserver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    AlwaysAllow,
    AlwaysDeny,
    Rbac,
    /// Limits nodes to the objects that their pods refer to.
    Node,
}

impl Mode {
    pub const DEFAULT: [Mode; 2] = [Mode::Node, Mode::Rbac];
}

impl FromStr for Mode {
    type Err = String;

    fn from_str(text: &str) -> Result<Mode, String> {
        match text {
            "AlwaysAllow" => Ok(Mode::AlwaysAllow),
            "AlwaysDeny" => Ok(Mode::AlwaysDeny),
            "RBAC" => Ok(Mode::Rbac),
            "Node" => Ok(Mode::Node),
            _ => Err(format!(
                "authorization-mode {text:?} is not a valid mode; there are AlwaysAllow, \
                 AlwaysDeny, Node and RBAC"
            )),
        }
    }
}

/// All authorizers. Replaced as a whole when RBAC objects change.
#[derive(Default)]
pub struct Authorizer {
    /// The modes; one that allows a request is enough.
    pub modes: Vec<Mode>,
    pub rbac: Policy,
}

impl Authorizer {
    /// Whether a request is allowed.
    pub fn allows(&self, attributes: &Attributes<'_>, objects: &dyn ObjectReader) -> bool {
        attributes.user.in_group(MASTERS)
            || self.modes.iter().any(|mode| match mode {
                Mode::AlwaysAllow => true,
                Mode::AlwaysDeny => false,
                Mode::Node => node::allows(attributes, objects),
                Mode::Rbac => self.rbac.allows(attributes),
            })
    }

    /// Why a request is allowed, for the audit log and access reviews; empty if there is no reason
    /// to report.
    pub fn reason(&self, attributes: &Attributes<'_>) -> String {
        let rbac = self.modes.contains(&Mode::Rbac) && !attributes.user.in_group(MASTERS);
        let reason = rbac.then(|| self.rbac.allowed_by(attributes)).flatten();
        reason.unwrap_or_default()
    }
}
