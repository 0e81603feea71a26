//! Makes the built-in StorageClass and IngressClass step back while a newer class is the default.
//!
//! The newest default wins anyway, but two marks confuse people and tools. The mark is removed and not
//! set to `false`, so that any value which a user sets afterwards shows as a decision, and stays.

use kontiki_api::{
    Object,
    default_class::{INGRESS_MARK, STORAGE_MARK, YIELDED},
    ingress, local_volumes,
};
use kontiki_json::json;

use crate::{
    action::{Action, Context, EventNote, Plan},
    cluster_cache::{Change, ClusterCache, Key},
    controller::{Controller, Keys},
};

pub(crate) struct DefaultClassController;

impl Controller for DefaultClassController {
    fn name(&self) -> &'static str {
        "default-class-controller"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        if matches!(change, Change::StorageClass(_) | Change::IngressClass(_)) {
            self.all(cache, keys);
        }
    }

    fn all(&self, _: &ClusterCache, keys: &mut Keys) {
        keys.extend([local_volumes::STORAGE_CLASS, ingress::CLASS].map(|name| Key::new("", name)));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, _: Context<'_>) -> Plan {
        let mut plan = Plan::default();
        if *key == Key::new("", ingress::CLASS) {
            plan.then(plan_ingress_class(cache, key));
        } else {
            plan.then(plan_storage_class(cache, key));
        }
        plan
    }
}

fn plan_storage_class(cache: &ClusterCache, key: &Key) -> Option<Action> {
    let classes = &cache.storage_classes;
    let own = classes.get(key).filter(|class| class.provisioner() == local_volumes::PROVISIONER)?;
    let defaults = classes.iter().map(|class| &**class).filter(|class| class.is_default());
    move_mark(&**own, STORAGE_MARK, defaults)
}

fn plan_ingress_class(cache: &ClusterCache, key: &Key) -> Option<Action> {
    let own = cache.ingress_classes.get(key).filter(|class| ingress::is_ours(class))?;
    let classes = cache.ingress_classes.iter().map(|class| &**class);
    let defaults = classes.filter(|class| class.annotation(INGRESS_MARK) == Some("true"));
    move_mark(&**own, INGRESS_MARK, defaults)
}

fn move_mark<'a, T: Object>(
    own: &T,
    mark: &str,
    mut defaults: impl Iterator<Item = &'a T>,
) -> Option<Action> {
    let created = |class: &T| class.metadata().creation_timestamp.as_ref().map(|time| time.0);
    // The manifests of a new cluster may be applied in the same second as the built-in classes.
    let rival = defaults.find(|class| class.name() != own.name() && created(class) >= created(own));
    let has_yielded = own.annotation(YIELDED).is_some();
    let (annotations, note) = match (own.annotation(mark), has_yielded, rival) {
        (Some("true"), false, Some(rival)) => {
            let message = format!("This class is not the default while {} is.", rival.name());
            let note = EventNote::normal(own, "DefaultYielded", message);
            (json!({mark: null, YIELDED: "true"}), Some(note))
        }
        (None, true, None) => {
            let message = "This class is the default again, because no newer one is.";
            let note = EventNote::normal(own, "DefaultResumed", message);
            (json!({mark: "true", YIELDED: null}), Some(note))
        }
        // The annotation protects the user's mark, and is needless without a rival.
        (Some(_), true, None) => (json!({YIELDED: null}), None),
        _ => return None,
    };
    let patch = Action::patch_object(own, &json!({ "annotations": annotations }));
    Some(Action { on_success: note, ..patch })
}

#[cfg(test)]
mod tests;
