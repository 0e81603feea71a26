//! A kubelet and a cloud's controller share the Node.

use kontiki_json::json;

use crate::harness::{TestNode, require_containers};

const PATH: &str = "/api/v1/nodes/cloud";

#[tokio::test(flavor = "multi_thread")]
async fn node_keeps_what_the_clouds_controller_writes() {
    require_containers();
    let mut node = TestNode::prepare("cloud");
    node.options().cloud.has_external_provider = true;
    node.start_agent().await;
    let mut object = node.api.wait("the Node", |api| api.get(PATH)).await;
    node.stop_agent().await;
    assert_eq!(
        object["spec"]["taints"][0]["key"],
        "node.cloudprovider.kubernetes.io/uninitialized"
    );
    assert_eq!(
        object["metadata"]["annotations"]["alpha.kubernetes.io/provided-node-ip"],
        node.options().node_addresses[0].to_string().as_str()
    );

    let addresses = json!([{ "type": "ExternalIP", "address": "192.0.2.7" }]);
    object["spec"]["taints"] = json!([]);
    object["status"] = json!({ "addresses": addresses });
    node.api.put("/api/v1/nodes", object);
    node.options().cloud.provider_id = Some("example://7".to_owned());
    node.start_agent().await;
    let updated = node.api.wait("a new status", |api| {
        api.get(PATH).filter(|object| object["status"]["conditions"].is_array())
    });
    let object = updated.await;
    assert_eq!(object["status"]["addresses"], addresses);
    assert_eq!(object["spec"]["taints"], json!([]));
    assert_eq!(object["spec"]["providerID"], "example://7");
    node.stop().await;
}
