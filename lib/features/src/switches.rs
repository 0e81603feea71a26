//! The gates that take both values.

use crate::parse_bool;

/// Release 0.3.0 lacked these features, so a host that has `false` for them must still start.
const FORMERLY_OFF: [&str; 6] = [
    "AllowParsingUserUIDFromCertAuth",
    "CRDObservedGenerationTracking",
    "ImageMaximumGCAge",
    "KubeletCrashLoopBackOffMax",
    "NodeLogQuery",
    "SystemdWatchdog",
];

/// The features that a server can turn on or off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Switches {
    pub flagz: bool,
    pub statusz: bool,
    pub constrained_impersonation: bool,
    pub token_request_uid: bool,
    pub scale_to_zero: bool,
    pub stateful_set_max_unavailable: bool,
    /// The gates that stay on although they were given `false`.
    pub ignored: Vec<String>,
}

impl Default for Switches {
    fn default() -> Switches {
        Switches {
            flagz: true,
            statusz: true,
            constrained_impersonation: true,
            token_request_uid: true,
            scale_to_zero: false,
            stateful_set_max_unavailable: false,
            ignored: Vec::new(),
        }
    }
}

impl Switches {
    /// Reads a list such as `A=true,B=false`, in which the last value of a gate counts.
    pub fn from_list(list: &str) -> Switches {
        let mut switches = Switches::default();
        for (name, value) in list.split(',').filter_map(|item| item.split_once('=')) {
            let name = name.trim().trim_start_matches("kube:");
            let Some(is_on) = parse_bool(value) else { continue };
            if let Some(switch) = switches.by_name(name) {
                *switch = is_on;
            } else if !is_on && FORMERLY_OFF.contains(&name) {
                switches.ignored.push(name.to_owned());
            }
        }
        switches
    }

    fn by_name(&mut self, gate: &str) -> Option<&mut bool> {
        match gate {
            "ComponentFlagz" => Some(&mut self.flagz),
            "ComponentStatusz" => Some(&mut self.statusz),
            "ConstrainedImpersonation" => Some(&mut self.constrained_impersonation),
            "HPAScaleToZero" => Some(&mut self.scale_to_zero),
            "MaxUnavailableStatefulSet" => Some(&mut self.stateful_set_max_unavailable),
            "TokenRequestServiceAccountUIDValidation" => Some(&mut self.token_request_uid),
            _ => None,
        }
    }
}

pub(crate) fn takes_both_values(gate: &str) -> bool {
    FORMERLY_OFF.contains(&gate) || Switches::default().by_name(gate).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gates_that_were_off_in_an_earlier_release_still_take_false() {
        let list = "kube:ComponentFlagz = 0,ComponentStatusz=f,ComponentStatusz=t,NodeLogQuery=f";
        assert_eq!(crate::check_feature_gates(list), []);
        let ignored = vec!["NodeLogQuery".to_owned()];
        assert_eq!(
            Switches::from_list(list),
            Switches { flagz: false, ignored, ..Switches::default() }
        );
    }
}
