//! Kinds of dynamic resource allocation.

use super::*;
use crate::strategy::Context;

const UID: &str = "8b5ef1a4-3c6a-4b0e-9f5e-0d3b6f2c1a77";

fn exactly(rest: &Value) -> Value {
    let mut request = json!({"deviceClassName": "gpu"});
    kontiki_api::patch::merge(&mut request, rest);
    json!({"name": "r", "exactly": request})
}

fn claim(devices: &Value) -> Value {
    let mut all = json!({"requests": [exactly(&json!({}))]});
    kontiki_api::patch::merge(&mut all, devices);
    json!({"metadata": {"name": "a", "namespace": "n"}, "spec": {"devices": all}})
}

fn template(devices: &Value) -> Value {
    let spec = claim(devices)["spec"].take();
    json!({"metadata": {"name": "a", "namespace": "n"}, "spec": {"spec": spec}})
}

fn slice(rest: &Value) -> Value {
    let device = json!({
        "name": "gpu-0",
        "attributes": {"model": {"string": "A100"}, "dra.example.com/driver": {"version": "1.2.3"}},
        "capacity": {"memory": {"value": "40Gi"}},
    });
    let mut spec = json!({
        "driver": "gpu.example.com", "nodeName": "n", "devices": [device],
        "pool": {"name": "n", "generation": 1, "resourceSliceCount": 1},
    });
    kontiki_api::patch::merge(&mut spec, rest);
    json!({"metadata": {"name": "a"}, "spec": spec})
}

fn class(spec: &Value) -> Value {
    json!({"metadata": {"name": "a"}, "spec": spec})
}

pub(super) fn minimal() -> Vec<(&'static str, Value)> {
    vec![
        ("deviceclasses", class(&json!({"extendedResourceName": "example.com/gpu"}))),
        ("resourceclaims", claim(&json!({}))),
        ("resourceclaimtemplates", template(&json!({}))),
        ("resourceslices", slice(&json!({}))),
    ]
}

#[test]
fn requests_count_one_device_by_default() {
    let all = json!({"name": "b", "firstAvailable": [
        {"name": "x", "deviceClassName": "c", "allocationMode": "All"},
        {"name": "y", "deviceClassName": "c"},
    ]});
    let (_, claim) =
        prepared("resourceclaims", claim(&json!({"requests": [exactly(&json!({})), all]})));
    let requests = &claim["spec"]["devices"]["requests"];
    assert_eq!(requests[0]["exactly"]["allocationMode"], "ExactCount");
    assert_eq!(requests[0]["exactly"]["count"], 1);
    assert_eq!(requests[1]["firstAvailable"][0].get("count"), None);
    assert_eq!(requests[1]["firstAvailable"][1]["count"], 1);
}

#[test]
fn invalid_requests_are_rejected() {
    let one = |rest: Value| json!({"requests": [exactly(&rest)]});
    let cases = [
        (
            json!({"requests": [{"name": "A"}]}),
            "[spec.devices.requests[0].name: Invalid value: \"A\": a lowercase RFC 1123 label must \
             consist of lower case alphanumeric characters or '-', and must start and end with an \
             alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is \
             '[a-z0-9]([-a-z0-9]*[a-z0-9])?'), spec.devices.requests[0]: Required value: exactly \
             one of `exactly` or `firstAvailable` is required]",
        ),
        (
            one(json!({"count": -1})),
            "spec.devices.requests[0].exactly.count: Invalid value: -1: must be greater than zero",
        ),
        (
            one(json!({"allocationMode": "All", "count": 2})),
            "spec.devices.requests[0].exactly.count: Invalid value: 2: must not be specified when \
             allocationMode is 'All'",
        ),
        (
            one(json!({"tolerations": [{"operator": "Exists", "value": "x"}, {"effect": "No"}]})),
            "[spec.devices.requests[0].exactly.tolerations[0].value: Invalid value: \"x\": must be \
             empty for operator `Exists`, spec.devices.requests[0].exactly.tolerations[1].effect: \
             Unsupported value: \"No\": supported values: \"NoExecute\", \"NoSchedule\", \"None\"]",
        ),
        (
            json!({"constraints": [{"requests": ["r", "q"], "matchAttribute": "model"}]}),
            "[spec.devices.constraints[0].requests[1]: Invalid value: \"q\": must be the name of a \
             request in the claim or the name of a request and a subrequest separated by '/', \
             spec.devices.constraints[0].matchAttribute: Invalid value: \"model\": a fully \
             qualified name must be a domain and a name separated by a slash]",
        ),
        (
            json!({"config": [{"opaque": {"driver": "d", "parameters": ["x"]}}]}),
            "spec.devices.config[0].opaque.parameters: Invalid value: \"<value omitted>\": must be \
             a valid JSON object",
        ),
    ];
    for (devices, expected) in cases {
        check("resourceclaims", claim(&devices), expected);
    }
}

#[test]
fn selectors_must_compile_and_be_cheap() {
    let selectors =
        |expression: &str| class(&json!({"selectors": [{"cel": {"expression": expression}}]}));
    check("deviceclasses", selectors("device.driver == 'gpu.example.com'"), "");
    check(
        "deviceclasses",
        selectors("device.driver"),
        "spec.selectors[0].cel.expression: Invalid value: \"device.driver\": must evaluate to bool \
         or the unknown type, not string",
    );
    let inner = "device.attributes.all(f, device.attributes.all(g, true))";
    let costly = format!(
        "device.attributes.all(a, device.attributes.all(b, \
        device.attributes.all(c, device.attributes.all(d, {inner}))))"
    );
    check(
        "deviceclasses",
        selectors(&costly),
        "spec.selectors[0].cel.expression: Forbidden: too complex, exceeds cost limit",
    );
    check(
        "deviceclasses",
        class(&json!({"selectors": [{}]})),
        "spec.selectors[0].cel: Required value",
    );
}

#[test]
fn specs_of_claims_and_templates_are_immutable() {
    for (kind, make) in
        [("resourceclaims", claim as fn(&Value) -> Value), ("resourceclaimtemplates", template)]
    {
        let (strategy, old) = prepared(kind, make(&json!({})));
        let (_, new) = prepared(kind, make(&json!({"requests": [exactly(&json!({"count": 2}))]})));
        let errors = strategy.validate_update(&new, &old).aggregate();
        assert!(errors.starts_with("spec: Invalid value: "), "{errors}");
        assert!(errors.ends_with(": field is immutable"), "{errors}");
        assert!(strategy.validate_update(&old, &old).is_empty(), "{kind}");
    }
}

#[test]
fn invalid_slices_are_rejected() {
    let cases = [
        (
            json!({"nodeName": null}),
            "spec: Required value: exactly one of `nodeName`, `nodeSelector`, `allNodes`, \
             `perDeviceNodeSelection` is required",
        ),
        (
            json!({"allNodes": true}),
            "spec: Invalid value: \"{`nodeName`, `allNodes`}\": exactly one of `nodeName`, \
             `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required, but multiple fields \
             are set",
        ),
        (
            json!({"devices": [{"name": "a", "attributes": {"x": {"int": 1, "bool": true}}}]}),
            "spec.devices[0].attributes[x]: Invalid value: {\"IntValue\":1,\"BoolValue\":true,\
             \"StringValue\":null,\"VersionValue\":null,\"IntValues\":null,\"BoolValues\":null,\
             \"StringValues\":null,\"VersionValues\":null}: exactly one value must be specified",
        ),
        (
            json!({"devices": [{"name": "a"}, {"name": "a", "allNodes": true}]}),
            "[spec.devices[1]: Invalid value: null: `nodeName`, `nodeSelector` and `allNodes` can \
             only be set if `perDeviceNodeSelection` is set to true in the ResourceSlice spec, \
             spec.devices[1]: Duplicate value: \"a\"]",
        ),
        (
            json!({"devices": [{"name": "a", "capacity": {"m": {"value": "1Gi", "requestPolicy":
                {"default": "1Mi"}}}}]}),
            "spec.devices[0].capacity[m].requestPolicy: Forbidden: allowMultipleAllocations must be \
             true",
        ),
        (
            json!({"devices": [{"name": "a", "allowMultipleAllocations": true, "capacity": {"m":
                {"value": "10", "requestPolicy": {"default": "3", "validRange":
                {"min": "2", "max": "12", "step": "2"}}}}}]}),
            "[spec.devices[0].capacity[m].requestPolicy.validRange.max: Invalid value: \"12\": max \
             is larger than capacity value: 10, \
             spec.devices[0].capacity[m].requestPolicy.validRange.step: Invalid value: \"3\": value \
             is not a multiple of a given step (2) from (2)]",
        ),
        (
            json!({"devices": null, "sharedCounters": [{"name": "c"}]}),
            "spec.sharedCounters[0].counters: Required value",
        ),
    ];
    for (spec, expected) in cases {
        check("resourceslices", slice(&spec), expected);
    }
}

#[test]
fn taints_of_devices_have_the_time_of_the_write() {
    let taints = json!([{"key": "a", "effect": "NoSchedule"}]);
    let (strategy, mut slice) =
        prepared("resourceslices", slice(&json!({"devices": [{"name": "a", "taints": taints}]})));
    let user = kontiki_api::user::UserInfo::new("u", &[]);
    let context = Context { now: jiff::Timestamp::UNIX_EPOCH, user: &user };
    strategy.prepare_for_create(&mut slice, &context);
    assert_eq!(slice["spec"]["devices"][0]["taints"][0]["timeAdded"], "1970-01-01T00:00:00Z");
}

fn allocated(results: &Value) -> Value {
    json!({"allocation": {"devices": {"results": results}}})
}

fn result(device: &str) -> Value {
    json!({"request": "r", "driver": "d", "pool": "p", "device": device})
}

fn check_status(old: &Value, new: &Value, expected: &str) {
    let (strategy, mut before) = prepared("resourceclaims", claim(&json!({})));
    let mut after = before.clone();
    before["status"] = old.clone();
    after["status"] = new.clone();
    let errors = strategy.validate_status_update(&after, &before);
    let line = if errors.is_empty() { String::new() } else { errors.aggregate() };
    assert_eq!(line, expected);
}

#[test]
fn claims_are_reserved_only_while_allocated() {
    let consumers = json!([{"resource": "pods", "name": "p", "uid": UID}]);
    check_status(
        &json!({}),
        &json!({"reservedFor": consumers}),
        "status.reservedFor: Forbidden: may not be specified when `allocated` is not set",
    );
    let mut status = allocated(&json!([result("a")]));
    check_status(&json!({}), &status, "");
    status["reservedFor"] = consumers;
    check_status(&json!({}), &status, "");
    let other = allocated(&json!([result("b")]));
    let (strategy, _) = prepared("resourceclaims", claim(&json!({})));
    let errors =
        strategy.validate_status_update(&json!({"status": other}), &json!({"status": status}));
    assert!(errors.aggregate().ends_with("field is immutable"), "{errors:?}");
    check_status(
        &json!({}),
        &allocated(&json!([{"request": "q", "driver": "d", "pool": "p", "device": "a"}])),
        "status.allocation.devices.results[0].request: Invalid value: \"q\": must be the name of a \
         request in the claim or the name of a request and a subrequest separated by '/'",
    );
}

#[test]
fn drivers_report_only_allocated_devices() {
    let device = |name: &str, ips: Value| json!({"driver": "d", "pool": "p", "device": name, "networkData": {"ips": ips}});
    let mut status = allocated(&json!([result("a")]));
    let old = status.clone();
    status["devices"] = json!([device("a", json!(["10.0.0.7/24"]))]);
    check_status(&old, &status, "");
    status["devices"] = json!([device("b", json!(["10.0.0.7", "2001:DB8::1/64"]))]);
    check_status(
        &old,
        &status,
        "[status.devices[0]: Invalid value: {\"Driver\":\"d\",\"Pool\":\"p\",\"Device\":\"b\",\
         \"ShareID\":\"\"}: must be an allocated device in the claim, \
         status.devices[0].networkData.ips[0]: Invalid value: \"10.0.0.7\": must be a valid address \
         in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64), \
         status.devices[0].networkData.ips[1]: Invalid value: \"2001:DB8::1/64\": must be in \
         canonical form (\"2001:db8::1/64\")]",
    );
}

#[test]
fn deallocation_removes_the_status_of_devices() {
    let (strategy, mut old) = prepared("resourceclaims", claim(&json!({})));
    old["status"] = allocated(&json!([result("a")]));
    old["status"]["devices"] = json!([{"driver": "d", "pool": "p", "device": "a"}]);
    let mut new = old.clone();
    new["status"]["allocation"] = Value::Null;
    let user = kontiki_api::user::UserInfo::new("u", &[]);
    let context = Context { now: jiff::Timestamp::UNIX_EPOCH, user: &user };
    strategy.prepare_for_status_update(&mut new, &old, &context);
    assert_eq!(new["status"].get("devices"), None);
}
