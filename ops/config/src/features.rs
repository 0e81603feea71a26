//! `--feature-gates` and `--runtime-config`, of which most items are only validated.

use anyhow::{Result, ensure};
use kontiki_api::catalogue::Catalogue;
use kontiki_features::{RejectedItem, Switches};

pub(crate) fn check_gates(items: Option<&[String]>) -> Result<()> {
    let list = items.unwrap_or_default().join(",");
    refuse("--feature-gates", &kontiki_features::check_feature_gates(&list))
}

pub(crate) fn switches(items: Option<&[String]>) -> Switches {
    let switches = Switches::from_list(&items.unwrap_or_default().join(","));
    for gate in &switches.ignored {
        tracing::warn!("--feature-gates {gate}=false: this feature is always on; remove the item");
    }
    switches
}

pub(crate) fn check_apis(items: Option<&[String]>) -> Result<()> {
    let Some(items) = items else { return Ok(()) };
    let catalogue = Catalogue::builtin();
    let rows = catalogue.resources().iter();
    let served: Vec<_> = rows.map(|row| [&*row.group, &*row.version, &*row.resource]).collect();
    refuse("--runtime-config", &kontiki_features::check_runtime_config(&items.join(","), &served))
}

fn refuse(flag: &str, refusals: &[RejectedItem]) -> Result<()> {
    let lines: Vec<String> = refusals.iter().map(|refusal| format!("{flag} {refusal}")).collect();
    ensure!(lines.is_empty(), "{}", lines.join("\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::{Server, agent};

    fn settings<T: serde::de::DeserializeOwned>(yaml: &str) -> T {
        serde_saphyr::from_str(&format!("node-name: a\nprivate-registry: /dev/null\n{yaml}"))
            .unwrap()
    }

    #[test]
    fn servers_and_agents_name_each_refused_item() {
        let same =
            "feature-gates: [ImageVolume=true]\nruntime-config: [api/v1, batch/v1/jobs=true]";
        Server::from_settings(settings(same)).unwrap();
        let gates = "feature-gates: [MemoryQoS=true, NodeSwap=true, ImageVolume=false]";
        let expected = "--feature-gates MemoryQoS=true: Kontiki cannot turn this on; remove it\n\
                        --feature-gates ImageVolume=false: Kontiki cannot turn this off; remove it";
        assert_eq!(agent(settings(gates)).unwrap_err().to_string(), expected);
        assert_eq!(Server::from_settings(settings(gates)).unwrap_err().to_string(), expected);
        let error = Server::from_settings(settings("runtime-config: [apps/v1=false]")).unwrap_err();
        assert!(
            error.to_string().starts_with("--runtime-config apps/v1=false: Kontiki"),
            "{error}"
        );
    }
}
