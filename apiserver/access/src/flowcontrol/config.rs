//! The configuration of flow control from its API objects: FlowSchemas by precedence, priority
//! levels with their limits, and which FlowSchemas refer to a missing level. Pure.

use kontiki_api::meta;
use kontiki_json::{Value, json};

use super::{
    classify::Matcher,
    queues::QueuingConfig,
    shares::{self, ConcurrencyShares, Limits},
};

/// The mandatory FlowSchema and priority level of requests without limits.
pub const EXEMPT: &str = "exempt";
/// The mandatory FlowSchema and priority level of requests that match no other FlowSchema.
pub const CATCH_ALL: &str = "catch-all";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LevelConfig {
    pub name: String,
    pub uid: String,
    /// Whether its requests are never queued or rejected.
    pub exempt: bool,
    /// How it queues; `None` rejects requests above its limit.
    pub queuing: Option<QueuingConfig>,
    pub limits: Limits,
}

/// The `Dangling` condition of a FlowSchema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DanglingCondition {
    /// Name of the FlowSchema.
    pub schema: String,
    /// The priority level that it refers to.
    pub level: String,
    /// Whether that level is missing.
    pub dangling: bool,
}

/// The configuration that a server applies.
#[derive(Debug)]
pub struct Config {
    /// FlowSchemas whose level exists, by precedence.
    pub schemas: Vec<Matcher>,
    pub levels: Vec<LevelConfig>,
    /// One condition per stored FlowSchema.
    pub conditions: Vec<DanglingCondition>,
}

/// Reads the objects and divides `total` seats. Mandatory objects that are missing are added.
pub fn build(schemas: &[Value], levels: &[Value], total: u32) -> Config {
    let stored = levels.iter().filter(|level| is_valid(level));
    let mut configured: Vec<Value> = stored.cloned().collect();
    for (name, level) in [(EXEMPT, exempt_level()), (CATCH_ALL, catch_all_level())] {
        if !configured.iter().any(|one| meta::name(one) == name) {
            configured.push(level);
        }
    }
    let shares: Vec<ConcurrencyShares> = configured.iter().map(concurrency_shares).collect();
    let limits = shares::divide(total, &shares);
    let levels: Vec<LevelConfig> =
        configured.iter().zip(limits).map(|(value, limits)| level(value, limits)).collect();
    let mut conditions = Vec::new();
    let mut matchers = Vec::new();
    for schema in schemas {
        let matcher = Matcher::read(schema);
        let dangling = !levels.iter().any(|level| level.name == matcher.level);
        conditions.push(DanglingCondition {
            schema: matcher.name.clone(),
            level: matcher.level.clone(),
            dangling,
        });
        if !dangling {
            matchers.push(matcher);
        }
    }
    for (name, schema) in [(EXEMPT, exempt_schema()), (CATCH_ALL, catch_all_schema())] {
        if !matchers.iter().any(|matcher| matcher.name == name) {
            matchers.push(Matcher::read(&schema));
        }
    }
    matchers.sort_by(|a, b| (a.precedence, &a.name).cmp(&(b.precedence, &b.name)));
    Config { schemas: matchers, levels, conditions }
}

/// Whether a level can be applied. Validation rejects all others, so this is only a safeguard.
fn is_valid(level: &Value) -> bool {
    let exempt = level["spec"]["type"] == "Exempt";
    exempt == (meta::name(level) == EXEMPT) && (exempt || level["spec"]["limited"].is_object())
}

fn number(value: &Value) -> u32 {
    value.as_u64().and_then(|number| u32::try_from(number).ok()).unwrap_or_default()
}

fn concurrency_shares(level: &Value) -> ConcurrencyShares {
    let spec = &level["spec"];
    let part = if spec["type"] == "Exempt" { &spec["exempt"] } else { &spec["limited"] };
    ConcurrencyShares {
        shares: number(&part["nominalConcurrencyShares"]),
        lendable_percent: number(&part["lendablePercent"]),
        borrowing_limit_percent: part["borrowingLimitPercent"]
            .as_u64()
            .map(|_| number(&part["borrowingLimitPercent"])),
    }
}

fn level(value: &Value, limits: Limits) -> LevelConfig {
    let response = &value["spec"]["limited"]["limitResponse"];
    let queuing = &response["queuing"];
    let queuing = (response["type"] == "Queue").then(|| QueuingConfig {
        queues: number(&queuing["queues"]).max(1),
        hand_size: number(&queuing["handSize"]).max(1),
        queue_length_limit: number(&queuing["queueLengthLimit"]) as usize,
    });
    LevelConfig {
        name: meta::name(value).to_owned(),
        uid: meta::uid(value).to_owned(),
        exempt: value["spec"]["type"] == "Exempt",
        queuing,
        limits,
    }
}

fn exempt_level() -> Value {
    json!({"metadata": {"name": EXEMPT}, "spec": {"type": "Exempt", "exempt": {}}})
}

fn catch_all_level() -> Value {
    let limited = json!({"nominalConcurrencyShares": 5, "limitResponse": {"type": "Reject"}});
    json!({"metadata": {"name": CATCH_ALL}, "spec": {"type": "Limited", "limited": limited}})
}

fn everything(name: &str, precedence: u32, groups: &[&str]) -> Value {
    let subject = |group: &&str| json!({"kind": "Group", "group": {"name": group}});
    let subjects: Vec<Value> = groups.iter().map(subject).collect();
    json!({"metadata": {"name": name}, "spec": {
        "matchingPrecedence": precedence,
        "priorityLevelConfiguration": {"name": name},
        "rules": [{
            "subjects": subjects,
            "resourceRules": [{
                "verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "clusterScope": true,
                "namespaces": ["*"],
            }],
            "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
        }],
    }})
}

fn exempt_schema() -> Value {
    everything(EXEMPT, 1, &[kontiki_api::user::MASTERS])
}

fn catch_all_schema() -> Value {
    let mut schema = everything(CATCH_ALL, 10_000, &["*"]);
    schema["spec"]["distinguisherMethod"] = json!({"type": "ByUser"});
    schema
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schema(name: &str, precedence: u32, level: &str) -> Value {
        let mut schema = everything(name, precedence, &["*"]);
        schema["spec"]["priorityLevelConfiguration"]["name"] = level.into();
        schema
    }

    fn level_of(name: &str, shares: u32) -> Value {
        json!({"metadata": {"name": name}, "spec": {"type": "Limited", "limited": {
            "nominalConcurrencyShares": shares,
            "limitResponse": {"type": "Queue", "queuing": {
                "queues": 8, "handSize": 2, "queueLengthLimit": 3,
            }},
        }}})
    }

    #[test]
    fn missing_mandatory_objects_are_added() {
        let config = build(&[], &[], 100);
        let names: Vec<_> = config.schemas.iter().map(|one| one.name.as_str()).collect();
        assert_eq!(names, [EXEMPT, CATCH_ALL]);
        assert_eq!(config.levels.len(), 2);
        assert!(config.levels[0].exempt);
        assert_eq!(config.levels[1].limits.nominal, 100);
    }

    #[test]
    fn schemas_are_sorted_by_precedence_and_dangling_ones_are_skipped() {
        let schemas =
            [schema("b", 100, "one"), schema("a", 100, "one"), schema("lost", 5, "nowhere")];
        let config = build(&schemas, &[level_of("one", 15)], 100);
        let names: Vec<_> = config.schemas.iter().map(|one| one.name.as_str()).collect();
        assert_eq!(names, [EXEMPT, "a", "b", CATCH_ALL]);
        let dangling: Vec<_> = config
            .conditions
            .iter()
            .filter(|one| one.dangling)
            .map(|one| one.schema.as_str())
            .collect();
        assert_eq!(dangling, ["lost"]);
        let one = &config.levels[0];
        assert_eq!((one.limits.nominal, one.limits.min), (75, 75));
        assert_eq!(
            one.queuing,
            Some(QueuingConfig { queues: 8, hand_size: 2, queue_length_limit: 3 })
        );
    }
}
