//! Conflicts with the fields of other managers.

use super::entries::{ManagerId, Operation};
use crate::{
    fieldpath::Path,
    status::{Cause, Status},
};

/// A field that another manager owns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The manager that owns it.
    pub manager: ManagerId,
    pub path: Path,
}

/// The response to an apply with conflicts. The message has one line for a single conflict, and a
/// list by manager for several.
pub(super) fn status(conflicts: &[Conflict]) -> Status {
    let causes = conflicts
        .iter()
        .map(|conflict| Cause {
            reason: "FieldManagerConflict".to_owned(),
            message: format!("conflict with {}", describe(&conflict.manager)),
            field: conflict.path.to_string(),
        })
        .collect();
    Status::apply_conflict(causes, message(conflicts))
}

fn message(conflicts: &[Conflict]) -> String {
    if let [only] = conflicts {
        let manager = describe(&only.manager);
        return format!("Apply failed with 1 conflict: conflict with {manager}: {}", only.path);
    }
    let mut managers: Vec<&ManagerId> =
        conflicts.iter().map(|conflict| &conflict.manager).collect();
    managers.sort();
    managers.dedup();
    let mut lines = Vec::new();
    for manager in managers {
        lines.push(format!("conflicts with {}:", describe(manager)));
        let of_manager = conflicts.iter().filter(|conflict| conflict.manager == *manager);
        lines.extend(of_manager.map(|conflict| format!("- {}", conflict.path)));
    }
    format!("Apply failed with {} conflicts: {}", conflicts.len(), lines.join("\n"))
}

fn describe(id: &ManagerId) -> String {
    let mut describe = format!("{:?}", id.manager);
    if !id.subresource.is_empty() {
        describe.push_str(&format!(" with subresource {:?}", id.subresource));
    }
    if id.operation == Operation::Update {
        describe.push_str(&format!(" using {}", id.api_version));
    }
    describe
}
