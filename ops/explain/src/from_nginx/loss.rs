//! Restrictions that end with ingress-nginx. The user has to accept each by its name.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use kontiki_command::output::Output;

/// A restriction that the new classes cannot keep.
#[derive(Debug)]
pub(super) struct Loss {
    /// The name for `--accept`.
    pub(super) name: String,
    /// What ends, and how to keep it.
    pub(super) text: String,
}

impl Loss {
    pub(super) fn new(name: impl Into<String>, text: impl Into<String>) -> Loss {
        Loss { name: name.into(), text: text.into() }
    }

    pub(super) fn line(&self) -> String {
        format!("{}: {}", self.name, self.text)
    }
}

/// Prints the losses that are not accepted, and fails if there is one.
pub(super) fn require_accepted(losses: &[Loss], accepted: &[String]) -> Result<()> {
    let open: Vec<&Loss> = losses.iter().filter(|loss| !accepted.contains(&loss.name)).collect();
    open.iter().for_each(|loss| Output.note(&loss.line()));
    let names: BTreeSet<&str> = losses.iter().map(|loss| loss.name.as_str()).collect();
    ensure!(
        open.is_empty(),
        "no class was written, because the restrictions above would end; replace them, or run the \
         command with --accept {}",
        Vec::from_iter(names).join(",")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_loss_needs_its_own_name() {
        let losses = [Loss::new("plugins", "end"), Loss::new("watch-namespace", "ends")];
        let accept = |names: &[&str]| {
            require_accepted(&losses, &Vec::from_iter(names.iter().map(|name| (*name).to_owned())))
        };
        accept(&["plugins", "watch-namespace"]).unwrap();
        let refusal = accept(&["plugins", "all"]).unwrap_err().to_string();
        assert!(refusal.ends_with("--accept plugins,watch-namespace"), "{refusal}");
    }
}
