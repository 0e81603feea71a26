//! `kontiki rotate service-account-key`.

use anyhow::{Context, Result};

use super::steps::{RetireArguments, time};
use crate::join::wire::rotation::Step;

pub(super) async fn run(arguments: RetireArguments) -> Result<()> {
    let rotation = arguments.wait.open()?;
    let step = match arguments.retire {
        true => Step::RetireServiceAccountKey { force: arguments.force },
        false => Step::ServiceAccountKey,
    };
    rotation.take(&step).await?;
    let keys = rotation.until_followed().await?.service_account_keys;
    let (signing, others) = keys.split_first().context("the cluster has no such key")?;
    let (id, output) = (&signing.id, rotation.session.output);
    match others.first().and_then(|old| old.unused_from) {
        Some(from) => {
            output.line(&format!("service account tokens are signed with the new key {id}"))?;
            output.note(&format!(
                "Tokens of the old key stay valid. Pods have new ones by {}; then run `kontiki \
                 rotate service-account-key --retire`.",
                time(from)
            ));
            Ok(())
        }
        None => output.line(&format!("no older key than {id} is accepted")),
    }
}
