//! Flags for authorization, with kube-apiserver's names.

use anyhow::Result;
use kontiki_access::authz::Mode;

use crate::{list, table::settings};

settings! {
    pub(crate) struct AuthorizationSettings {
        /// Authorizers in their order: Node, RBAC, AlwaysAllow, AlwaysDeny
        authorization_mode: Vec<String>, "MODES", default "Node,RBAC";
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authorization {
    modes: Vec<Mode>,
}

impl Authorization {
    pub(super) fn from_settings(settings: &AuthorizationSettings) -> Result<Authorization> {
        let modes = list::non_empty(settings, AuthorizationSettings::authorization_mode)
            .iter()
            .map(|mode| mode.parse().map_err(anyhow::Error::msg))
            .collect::<Result<Vec<Mode>>>()?;
        Ok(Authorization { modes })
    }

    /// Sets the API server's options.
    pub fn apply(&self, options: &mut kontiki_apiserver::Options) -> Result<()> {
        options.authorization_modes.clone_from(&self.modes);
        Ok(())
    }
}
