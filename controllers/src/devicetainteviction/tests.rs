//! Plans for pods whose devices are tainted.

use expect_test::{Expect, expect};
use kontiki_json::{Value, json};

use super::DeviceTaintEviction;
use crate::{
    controller::Controller,
    testing::{age, cache, context, key, render},
};

const POD: &str =
    r#"pod web node=n1 {"spec": {"resourceClaims": [{"name": "x", "resourceClaimName": "gpu"}]}}"#;

fn check(tolerations: &Value, newest: i64, expected: &Expect) {
    let result = json!({"driver": "d", "pool": "p", "device": "a", "tolerations": tolerations});
    let claim = json!({"status": {
        "allocation": {"devices": {"results": [result]}},
        "reservedFor": [{"resource": "pods", "name": "web", "uid": "Pod/web"}],
    }});
    let taint = json!({"key": "broken", "effect": "NoExecute", "timeAdded": age(60)});
    let slice = |generation: i64, taints: Value| {
        json!({"spec": {
            "driver": "d", "pool": {"name": "p", "generation": generation},
            "devices": [{"name": "a", "taints": taints}, {"name": "b"}],
        }})
    };
    let text = format!(
        "{POD}\nResourceClaim gpu {claim}\nResourceSlice one {}\nResourceSlice two {}",
        slice(1, json!([taint])),
        slice(newest, json!([]))
    );
    expected.assert_eq(&render(&DeviceTaintEviction.plan(&cache(&text), &key("web"), context())));
}

#[test]
fn pods_leave_devices_whose_taints_they_do_not_tolerate() {
    check(
        &json!([]),
        0,
        &expect![[r#"
        status Pod web {status:{conditions:[{lastTransitionTime:2033-05-18T03:25:00Z status:False type:Ready}, {lastTransitionTime:2033-05-18T03:33:20Z message:Device Taint manager: deleting due to NoExecute taint reason:DeletionByDeviceTaintManager status:True type:DisruptionTarget}]}}
        delete Pod web
          DeviceTaintManagerEviction: Marking for deletion"#]],
    );
    let toleration = json!({"key": "broken", "operator": "Exists", "effect": "NoExecute"});
    check(&json!([toleration]), 0, &expect!["because it tolerates the taints of its devices"]);
    let mut limited = toleration;
    limited["tolerationSeconds"] = json!(100);
    check(
        &json!([limited]),
        0,
        &expect![[r#"
        because its toleration has not expired
        recheck after 40 s"#]],
    );
    // A newer slice of the pool has no taints.
    check(&json!([]), 2, &expect!["because it tolerates the taints of its devices"]);
}
