//! The quality-of-service class of pods.

use kontiki_api::quantity::Quantity;
use kontiki_json::Value;

const QOS_RESOURCES: [&str; 2] = ["cpu", "memory"];

/// `Guaranteed`, `Burstable` or `BestEffort`. Pod-level resources take precedence over those of
/// containers.
pub fn qos_class(spec: &Value) -> &'static str {
    let lists = ["initContainers", "containers"];
    let containers: Vec<&Value> = if spec["resources"].is_object() {
        vec![spec]
    } else {
        lists.iter().flat_map(|list| spec[*list].as_array().into_iter().flatten()).collect()
    };
    let amount = |container: &Value, kind: &str, name: &str| {
        let text = container["resources"][kind][name].as_str()?;
        Quantity::parse(text).ok().filter(|quantity| !quantity.is_zero() && !quantity.is_negative())
    };
    let asks = |container: &&Value| {
        QOS_RESOURCES.iter().any(|name| {
            amount(container, "requests", name).or(amount(container, "limits", name)).is_some()
        })
    };
    let guaranteed = |container: &&Value| {
        QOS_RESOURCES.iter().all(|name| {
            let limit = amount(container, "limits", name);
            let request = amount(container, "requests", name).or(limit);
            limit.is_some() && request == limit
        })
    };
    if !containers.iter().any(asks) {
        "BestEffort"
    } else if containers.iter().all(guaranteed) {
        "Guaranteed"
    } else {
        "Burstable"
    }
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::qos_class;

    #[test]
    fn qos_class_follows_requests_and_limits() {
        let spec = |resources: Value| json!({"containers": [{"resources": resources}]});
        use kontiki_json::Value;
        assert_eq!(qos_class(&spec(json!({}))), "BestEffort");
        assert_eq!(qos_class(&spec(json!({"requests": {"cpu": "0"}}))), "BestEffort");
        assert_eq!(qos_class(&spec(json!({"requests": {"cpu": "1"}}))), "Burstable");
        let both = json!({"cpu": "1", "memory": "1Gi"});
        assert_eq!(qos_class(&spec(json!({"limits": both}))), "Guaranteed");
        let less = json!({"requests": {"cpu": "500m", "memory": "1Gi"}, "limits": both});
        assert_eq!(qos_class(&spec(less)), "Burstable");
        let mut whole = spec(json!({"requests": {"cpu": "1"}}));
        whole["resources"] = json!({ "limits": both });
        assert_eq!(qos_class(&whole), "Guaranteed");
        whole["resources"] = json!({"limits": {"cpu": "1"}});
        assert_eq!(qos_class(&whole), "Burstable");
    }
}
