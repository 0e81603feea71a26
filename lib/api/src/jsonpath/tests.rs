//! Tests of parsing and evaluating JSONPath.

use kontiki_json::{Value, json};

use super::JsonPath;

/// The values that a path leads to, as JSON, or the error.
fn found(path: &str) -> String {
    let object: Value = json!({
        "spec": {"replicas": 3, "a.b": "dotted", "empty": [], "on": true, "half": 0.5, "none": null},
        "status": {"conditions": [
            {"type": "Ready", "status": "True", "weight": 1},
            {"type": "Old (no)", "status": "False", "weight": 2},
            {"type": "Last"},
        ]},
    });
    let path = match JsonPath::parse(path) {
        Ok(path) => path,
        Err(error) => return format!("invalid: {error}"),
    };
    match path.find(&object) {
        Ok(values) => values.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "),
        Err(error) => format!("error: {error}"),
    }
}

#[test]
fn paths_lead_where_kubectl_finds_something() {
    let cases = [
        (".spec.replicas", "3"),
        ("$.spec.on", "true"),
        (".spec.missing.further", ""),
        (".spec.a\\.b", "\"dotted\""),
        (".spec['a\\.b']", "\"dotted\""),
        (".spec.none", "null"),
        (".status.conditions[0].type", "\"Ready\""),
        (".status.conditions[-1].type", "\"Last\""),
        (".status.conditions[0:2].weight", "1 2"),
        (".status.conditions[::2].type", "\"Ready\" \"Last\""),
        (".status.conditions[*].weight", "1 2"),
        (".status.conditions[0,2].type", "\"Ready\" \"Last\""),
        (".status.conditions[?(@.type==\"Ready\")].status", "\"True\""),
        (".status.conditions[?(@.type=='Ready')].status", "\"True\""),
        (".status.conditions[?(@.type == \"Old (no)\")].status", "\"False\""),
        (".status.conditions[?(@.weight>1)].type", "\"Old (no)\""),
        (".status.conditions[?(@.weight!=1)].type", "\"Old (no)\""),
        (".status.conditions[?(@.status)].weight", "1 2"),
        ("..weight", "1 2"),
        (".spec.empty[*]", ""),
    ];
    for (path, expected) in cases {
        assert_eq!(found(path), expected, "{path}");
    }
}

#[test]
fn paths_that_do_not_fit_are_errors() {
    let cases = [
        (".spec.empty[0]", "error: array index out of bounds: index 0, length 0"),
        (".spec.on[0]", "error: true is not array or slice"),
        (".status.conditions[?(@.weight==\"1\")]", "error: incompatible types for comparison"),
        (".status.conditions[a]", "invalid: invalid array index a"),
        (".status.conditions[0", "invalid: unterminated array"),
        (".status.conditions[?(@.type", "invalid: unterminated filter"),
        (".a#b", ""),
        ("#", "invalid: unrecognized character in action: '#'"),
        ("....a", "invalid: invalid multiple recursive descent"),
    ];
    for (path, expected) in cases {
        assert_eq!(found(path), expected, "{path}");
    }
    let deep = format!("{}a{}", "[?(@".repeat(100), ")]".repeat(100));
    assert!(JsonPath::parse(&deep).is_err());
}
