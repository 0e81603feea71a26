//! Finds the data of a backup's volumes, and warns if it was saved for another backup.

use anyhow::{Context, Result};
use kontiki_transfer::state::{Entry, Saved};

use super::Item;
use crate::server::{
    catalog, destination::Destination, inventory::Inventory, line::Line, name::Name,
};

/// Returns the catalog entries of a backup, with warnings about the claims of `namespace`, or of
/// all namespaces.
pub(super) async fn volumes_of(
    destination: &Destination,
    inventory: &Inventory,
    line: &Line,
    backup: Name,
    namespace: Option<&str>,
) -> Result<Vec<Item>> {
    // The objects can still be restored, but an earlier catalog would give the claims wrong data.
    if inventory.has_lost_catalog(backup) {
        return Ok(vec![Item::LostCatalog(catalog::Lost(backup).to_string())]);
    }
    let Some(name) = inventory.catalog_of(line, backup) else { return Ok(Vec::new()) };
    let catalog = catalog::read(destination, name).await?;
    let catalog = catalog.with_context(|| format!("{name} has just expired"))?;
    let mut items = Vec::from_iter(catalog.entries().cloned().map(Box::new).map(Item::Claim));
    let is_wanted = |entry: &&Entry| namespace.is_none_or(|wanted| entry.namespace == wanted);
    if name != backup && catalog.claims.iter().any(|entry| is_wanted(&entry)) {
        items.push(Item::Warning(format!(
            "the objects are from {:.0}, but the data of volumes is from the earlier backup {name}",
            backup.time
        )));
    }
    for entry in catalog.claims.iter().filter(is_wanted).filter(|entry| entry.error.is_some()) {
        let Some(saved) = &entry.saved else { continue };
        let source = match entry.saved_for.as_deref().and_then(Name::parse) {
            Some(recorded) => Some(recorded),
            None => saved_for(destination, inventory, line, name, saved).await,
        };
        let source = source.map_or("an earlier backup".to_owned(), |source| source.to_string());
        items.push(Item::Warning(format!(
            "{}/{} was not saved for {name}, so its data is that of {source}, from {:.0}",
            entry.namespace, entry.claim, saved.time
        )));
    }
    Ok(items)
}

/// Returns the backup before `later` that this data was saved for, if its catalog can still be read.
async fn saved_for(
    destination: &Destination,
    inventory: &Inventory,
    line: &Line,
    later: Name,
    saved: &Saved,
) -> Option<Name> {
    let mut earlier = inventory.catalogs.range(..later);
    let name = *earlier.rfind(|name| line.contains(name) && name.time <= saved.time)?;
    let catalog = catalog::read(destination, name).await.ok()??;
    catalog.claims.iter().any(|entry| entry.saved.as_ref() == Some(saved)).then_some(name)
}
