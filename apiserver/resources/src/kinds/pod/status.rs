//! Status fields that older kubelets leave out of their updates: the QoS class and observed
//! generations.

use kontiki_json::Value;

use crate::kinds::value;

const OBSERVED_GENERATION: &str = "observedGeneration";

/// Restores omitted fields from the old status.
pub(super) fn restore_omitted_fields(pod: &mut Value, old: &Value) {
    let old = &old["status"];
    let status = value::child_or_insert(pod, "status");
    if value::is_unset(status, "qosClass")
        && let Some(class) = old.get("qosClass")
    {
        value::set(status, "qosClass", class.clone());
    }
    restore_observed_generation(status, old);
    // Several conditions may have the same type; they are matched in order.
    let mut before: Vec<&Value> = old["conditions"].as_array().into_iter().flatten().collect();
    for condition in value::items_mut(status, "conditions") {
        if let Some(at) = before.iter().position(|item| item["type"] == condition["type"]) {
            restore_observed_generation(condition, before.remove(at));
        }
    }
}

fn restore_observed_generation(new: &mut Value, old: &Value) {
    let left_out = new[OBSERVED_GENERATION].as_i64().unwrap_or_default() == 0;
    if left_out && let Some(generation) = old.get(OBSERVED_GENERATION) {
        value::set(new, OBSERVED_GENERATION, generation.clone());
    }
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn omitted_status_fields_are_restored() {
        let old = json!({"status": {
            "qosClass": "Burstable", "observedGeneration": 3,
            "conditions": [
                {"type": "Ready", "observedGeneration": 3},
                {"type": "x.io/a", "observedGeneration": 1},
                {"type": "x.io/a", "observedGeneration": 2},
            ],
        }});
        let mut pod = json!({"status": {"conditions": [
            {"type": "x.io/a"}, {"type": "x.io/a", "observedGeneration": 5}, {"type": "Ready"},
            {"type": "New"},
        ]}});
        restore_omitted_fields(&mut pod, &old);
        assert_eq!(
            pod["status"],
            json!({
                "qosClass": "Burstable", "observedGeneration": 3,
                "conditions": [
                    {"type": "x.io/a", "observedGeneration": 1},
                    {"type": "x.io/a", "observedGeneration": 5},
                    {"type": "Ready", "observedGeneration": 3},
                    {"type": "New"},
                ],
            })
        );
        let mut emptied = json!({});
        restore_omitted_fields(&mut emptied, &json!({}));
        assert_eq!(emptied, json!({"status": {}}));
    }
}
