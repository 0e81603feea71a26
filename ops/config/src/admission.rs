//! Flags for admission, with kube-apiserver's names.

use anyhow::Result;

use crate::table::settings;

settings! {
    pub(crate) struct AdmissionSettings {
        /// Admission plugins to run in addition to the default ones
        enable_admission_plugins: Vec<String>, "NAMES";
        /// Default admission plugins not to run
        disable_admission_plugins: Vec<String>, "NAMES";
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admission {
    enable: Vec<String>,
    disable: Vec<String>,
}

impl Admission {
    pub(super) fn from_settings(settings: &AdmissionSettings) -> Result<Admission> {
        Ok(Admission {
            enable: settings.enable_admission_plugins.clone().unwrap_or_default(),
            disable: settings.disable_admission_plugins.clone().unwrap_or_default(),
        })
    }

    /// Sets the API server's options.
    pub fn apply(&self, options: &mut kontiki_apiserver::Options) -> Result<()> {
        options.enable_admission_plugins.clone_from(&self.enable);
        options.disable_admission_plugins.clone_from(&self.disable);
        Ok(())
    }
}
