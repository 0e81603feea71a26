//! Labels and annotations of sandboxes and containers, which tools such as crictl expect.

pub const POD_NAME: &str = "io.kubernetes.pod.name";
pub const POD_NAMESPACE: &str = "io.kubernetes.pod.namespace";
pub const POD_UID: &str = "io.kubernetes.pod.uid";
pub const CONTAINER_NAME: &str = "io.kubernetes.container.name";
pub const RESTART_COUNT: &str = "io.kubernetes.container.restartCount";
/// The image in the container's spec when it was created.
pub const IMAGE: &str = "kontiki.dev/image";
/// Where the container writes its termination message.
pub const TERMINATION_PATH: &str = "io.kubernetes.container.terminationMessagePath";
pub const TERMINATION_POLICY: &str = "io.kubernetes.container.terminationMessagePolicy";
/// The pod's grace period, to stop it after its object was deleted.
pub const GRACE_PERIOD: &str = "io.kubernetes.pod.terminationGracePeriod";
/// The source of a pod: `api` or `file`.
pub const CONFIG_SOURCE: &str = "kubernetes.io/config.source";
/// On a mirror pod: the uid of its static pod.
pub const CONFIG_MIRROR: &str = "kubernetes.io/config.mirror";
/// On a static pod: hash of its manifest.
pub const CONFIG_HASH: &str = "kubernetes.io/config.hash";
