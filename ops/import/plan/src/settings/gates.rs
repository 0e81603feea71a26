//! Feature gates and `--runtime-config`.

use kontiki_api::catalogue::Catalogue;
use kontiki_features::{Reason, Switches, check_feature_gates, check_runtime_config};

use crate::{
    findings::{Finding, accept},
    flags::Flags,
};

/// Returns the gates that Kontiki takes, and adds a finding about the others.
pub(super) fn taken<'a>(
    programs: &[&'a Flags],
    whose: &str,
    findings: &mut Vec<Finding>,
) -> Vec<&'a str> {
    let mut items: Vec<&str> = Vec::new();
    for item in programs.iter().flat_map(|flags| flags.items("feature-gates")) {
        if !items.contains(&item) {
            items.push(item);
        }
    }
    let (taken, lost): (Vec<&str>, Vec<&str>) = items.into_iter().partition(|item| {
        check_feature_gates(item).is_empty() && Switches::from_list(item).ignored.is_empty()
    });
    if !lost.is_empty() {
        findings.push(Finding::opens(
            accept::FEATURE_GATES,
            format!("Kontiki cannot take these feature gates of {whose}: {}.", lost.join(", ")),
            "It follows the defaults of Kubernetes 1.36; make sure that those will do.",
        ));
    }
    taken
}

/// Reports APIs that are off in the source and on in Kontiki. Those that only the source has are
/// reported if they have objects.
pub(super) fn apis_turned_on(api_server: &Flags) -> Option<Finding> {
    let catalogue = Catalogue::builtin();
    let rows = catalogue.resources().iter();
    let served: Vec<_> = rows.map(|row| [&*row.group, &*row.version, &*row.resource]).collect();
    let rejected = check_runtime_config(&api_server.items("runtime-config").join(","), &served);
    let turned_on = rejected.into_iter().filter(|item| item.reason == Reason::CannotDisable);
    let items: Vec<String> = turned_on.map(|rejected| rejected.item).collect();
    (!items.is_empty()).then(|| {
        Finding::opens(
            accept::FEATURE_GATES,
            format!("Kontiki serves APIs that --runtime-config turns off: {}.", items.join(", ")),
            "Deny them with an admission policy.",
        )
    })
}
