//! Tests of device selectors.

use super::*;

const DRIVER: &str = "dra.example.com";

fn device() -> Device<'static> {
    let attributes = [
        ("ready", Attribute::Bool(true)),
        ("memory", Attribute::Int(40)),
        ("model", Attribute::String("a100")),
        ("other.example.com/firmware", Attribute::Version("2.1.0")),
    ];
    let capacity = [("memory", Quantity::from_bytes(1 << 20))];
    Device::new(DRIVER, false, attributes, capacity).unwrap()
}

/// The estimates are those of a compiler of Kubernetes 1.36.
#[test]
fn selectors_give_upstreams_answers_at_upstreams_cost() {
    let own = r#"device.attributes["dra.example.com"]"#;
    let cases = [
        ("true".to_owned(), 0, "true"),
        (r#"device.driver == "dra.example.com""#.to_owned(), 4, "true"),
        ("device.allowMultipleAllocations == false".to_owned(), 3, "true"),
        (format!("{own}.ready"), 4, "true"),
        (format!(r#"{own}["ready"]"#), 4, "true"),
        (format!("{own}.memory > 40"), 5, "false"),
        (format!(r#"{own}.model == "a100""#), 5, "true"),
        (format!("cel.bind(own, {own}, own.ready)"), 15, "true"),
        (r#""none.example.com" in device.attributes"#.to_owned(), 3, "false"),
        (r#""dra.example.com" in device.attributes"#.to_owned(), 3, "true"),
        (
            r#"device.attributes["other.example.com"].firmware.isGreaterThan(semver("2.0.0"))"#
                .to_owned(),
            6,
            "true",
        ),
        (
            r#"device.capacity["dra.example.com"].memory.isGreaterThan(quantity("1Ki"))"#
                .to_owned(),
            6,
            "true",
        ),
        (
            r#"!("none" in device.capacity["a.b"]) || device.capacity["a.b"].none.isGreaterThan(quantity("1Ki"))"#
                .to_owned(),
            11,
            "true",
        ),
        (r#"device.attributes["none.example.com"].ready"#.to_owned(), 4, "no such key: ready"),
        (format!(r#"{own}.exists_one(name, name == "model")"#), 133, "true"),
        (r#"device.attributes.exists_one(x, x == "dra.example.com")"#.to_owned(), 164, "true"),
        (r#"device.capacity.exists_one(x, x == "dra.example.com")"#.to_owned(), 164, "true"),
        (format!(r#"{own}.model.split("1").size() >= 2"#), 19, "true"),
        (format!(r#"{own}.model.matches("[^a]?sym")"#), 18, "false"),
    ];
    let mut problems = Vec::new();
    for (expression, cost, expected) in cases {
        let selector = Selector::new(&expression).expect("a selector");
        let answer = selector.matches(&device());
        let answer = answer.map_or_else(|error| error, |matches| matches.to_string());
        if selector.cost_max() != cost || answer != expected {
            let estimate = selector.cost_max();
            problems.push(format!("{expression}: {estimate} and {answer}, not {cost}, {expected}"));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn invalid_selectors_and_devices_are_refused_with_upstreams_reason() {
    let refused = |expression| Selector::new(expression).unwrap_err();
    assert_eq!(refused("1"), "must evaluate to bool or the unknown type, not int");
    assert!(refused("?!").starts_with("compilation failed: ERROR: <input>:1:1: Syntax error"));
    assert!(refused("device.name").contains("undefined field 'name'"));
    let with = |attribute| Device::new(DRIVER, false, [("a", attribute)], []).unwrap_err();
    assert_eq!(with(Attribute::Unsupported), "attribute a: unsupported attribute value");
    assert!(with(Attribute::Version("x")).starts_with("attribute a: parse semantic version: "));
}

#[test]
fn expensive_selector_stops() {
    let ten = "[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]";
    let nested = (0..7).fold("'1'.find('[0-9]*') != ''".to_owned(), |inner, depth| {
        format!("{ten}.all(x{depth}, {inner})")
    });
    let selector = Selector::new(&nested).unwrap();
    assert!(selector.cost_max() > COST_MAX);
    let error = selector.matches(&device()).unwrap_err();
    assert!(error.contains("actual cost limit exceeded"), "{error}");
}
