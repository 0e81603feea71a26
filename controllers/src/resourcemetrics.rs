//! Says by an Event that an APIService, such as metrics-server's, has replaced the built-in
//! `metrics.k8s.io`. The API server steps back by itself.

use kontiki_client::Regarding;

use crate::{
    action::{Context, EventNote, Plan},
    cluster_cache::{Change, ClusterCache, Key, Kind},
    controller::{Controller, Keys},
};

const API_SERVICE: &str = "v1beta1.metrics.k8s.io";

pub(crate) struct ResourceMetricsController;

impl Controller for ResourceMetricsController {
    fn name(&self) -> &'static str {
        "resource-metrics-controller"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wake(&self, _: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        if let Change::Metadata(Kind::APIService, delta) = change
            && delta.old.is_none()
            && delta.new.is_some_and(|new| new.name.as_deref() == Some(API_SERVICE))
        {
            keys.insert(Key::new("", API_SERVICE));
        }
    }

    /// A new leader does not repeat the Event.
    fn all(&self, _: &ClusterCache, _: &mut Keys) {}

    fn plan(&self, cache: &ClusterCache, key: &Key, _: Context<'_>) -> Plan {
        let Some(entry) = cache.graph.get(Kind::APIService, key) else {
            return Plan::nothing("it does not exist");
        };
        let resource = entry.kind.resource();
        let about = Regarding {
            api_version: resource.api_version(),
            kind: resource.kind,
            key: key.clone(),
            uid: entry.uid.clone(),
            field_path: None,
        };
        let message =
            "The built-in metrics.k8s.io steps back while this APIService names a Service."
                .to_owned();
        let note = EventNote { about, warning: false, reason: "MetricsYielded", message };
        Plan { notes: vec![note], ..Plan::default() }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

    use super::*;
    use crate::{
        cluster_cache::Delta,
        testing::{self, context},
    };

    #[test]
    fn only_a_new_api_service_of_the_group_gets_an_event() {
        for (name, is_new, expected) in [
            (API_SERVICE, true, &["MetricsYielded"][..]),
            (API_SERVICE, false, &[]),
            ("v1beta1.custom.metrics.k8s.io", true, &[]),
        ] {
            let metadata = ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() };
            let mut cache = testing::cache("");
            cache.graph.upsert(Kind::APIService, &Key::new("", name), &metadata);
            let delta = Delta { old: (!is_new).then_some(&metadata), new: Some(&metadata) };
            let change = Change::Metadata(Kind::APIService, delta);
            let mut keys = Keys::new();
            ResourceMetricsController.wake(&cache, &change, &mut keys);
            let plans =
                keys.iter().map(|key| ResourceMetricsController.plan(&cache, key, context()));
            let reasons = Vec::from_iter(plans.flat_map(|plan| plan.notes).map(|note| note.reason));
            assert_eq!(reasons, expected, "{name}");
        }
    }
}
