//! To be written.

use anyhow::Result;

use super::Parts;

pub(super) fn start(_parts: &Parts<'_>) -> Result<()> {
    Ok(())
}
