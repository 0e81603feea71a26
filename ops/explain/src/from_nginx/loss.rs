//! Restrictions that end with ingress-nginx. The user has to accept each by its name.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};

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

pub(super) fn require_accepted(losses: &[Loss], accepted: &[String]) -> Result<()> {
    let open = losses.iter().filter(|loss| !accepted.contains(&loss.name));
    let lines: String = open.map(|loss| format!("  - {}\n", loss.line())).collect();
    let names: BTreeSet<&str> = losses.iter().map(|loss| loss.name.as_str()).collect();
    ensure!(
        lines.is_empty(),
        "no class was written, because these restrictions would end:\n{lines}\
         replace them, or run the command with --accept {}",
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
        expect_test::expect![[r"
            no class was written, because these restrictions would end:
              - watch-namespace: ends
            replace them, or run the command with --accept plugins,watch-namespace"]]
        .assert_eq(&accept(&["plugins", "all"]).unwrap_err().to_string());
    }
}
