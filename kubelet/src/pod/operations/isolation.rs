//! Runtime handler, user namespace and other isolation that only some pods ask for.

use k8s_openapi::api::core::v1::{Pod, SELinuxOptions};
use kontiki_api::Object;
use kontiki_kubelet_core::spec::PodExt;

use super::error::Error;
use crate::{
    node::context::Context,
    pod::{create::Isolation, user_namespaces},
    runtime::features::selinux_is_enabled,
};

/// Finds the runtime handler and the user namespace of a pod. A pod that needs a feature that the
/// runtime lacks does not run. The errors are those of Kubernetes.
pub(super) async fn isolation(
    context: &Context,
    pod: &Pod,
    recursive_read_only: bool,
) -> Result<Isolation, Error> {
    let spec = pod.pod_spec();
    let options = &context.options;
    if options.containerd_endpoint.is_none() && !options.containerd.selinux && selinux_is_enabled()
    {
        reject_selinux_options(pod)?;
    }
    let mut isolation = Isolation::default();
    if let Some(class) = spec.runtime_class_name.as_deref().filter(|class| !class.is_empty()) {
        isolation.handler = context.cache.references.runtime_handler(class).await?;
    }
    let has_user_namespace = spec.host_users == Some(false);
    if !has_user_namespace && !recursive_read_only {
        return Ok(isolation);
    }
    let features = context.runtime.features().await?;
    isolation.recursive_read_only = features.recursive_read_only(&isolation.handler);
    if has_user_namespace {
        features.check_user_namespaces(&isolation.handler).map_err(Error::Invalid)?;
        let (pods, uid) = (context.options.paths().pods(), pod.uid().to_owned());
        let range = move || {
            user_namespaces::range_of(&pods, &uid, &user_namespaces::Subordinate::read_host())
        };
        let first = tokio::task::spawn_blocking(range).await?;
        isolation.first_user_id = Some(first?);
    }
    Ok(isolation)
}

/// Tells a pod that its SELinux options have no effect on this node. It runs, as in Kubernetes: many
/// charts set them for the hosts that need them.
pub(super) fn warn_without_selinux(context: &Context, pod: &Pod) {
    if reject_selinux_options(pod).is_err() && !selinux_is_enabled() {
        let message = "seLinuxOptions have no effect: SELinux is not enabled on the host";
        context.node.warning(pod, None, "SELinuxNotEnabled", message);
    }
}

/// Unless the private containerd labels its containers, SELinux treats them like containerd
/// itself. That is what `spc_t` asks for; other options are rejected.
fn reject_selinux_options(pod: &Pod) -> Result<(), Error> {
    let spec = pod.pod_spec();
    let of_pod = spec.security_context.as_ref().and_then(|own| own.se_linux_options.as_ref());
    let declared = pod.init_containers().iter().chain(&spec.containers);
    let of_containers = declared
        .map(|container| &container.security_context)
        .chain(pod.ephemeral_containers().iter().map(|container| &container.security_context))
        .filter_map(|security| security.as_ref()?.se_linux_options.as_ref());
    let is_supported = |options: &SELinuxOptions| {
        *options == SELinuxOptions::default() || options.type_.as_deref() == Some("spc_t")
    };
    match of_pod.into_iter().chain(of_containers).find(|options| !is_supported(options)) {
        None => Ok(()),
        Some(_) => Err(Error::SelinuxDisabled),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_selinux_options_are_rejected() {
        for (options, is_accepted) in [
            ("{}", true),
            (r#"{"type":"spc_t"}"#, true),
            (r#"{"level":"s0:c1,c2"}"#, false),
            (r#"{"type":"container_t"}"#, false),
        ] {
            let security = format!(r#""securityContext":{{"seLinuxOptions":{options}}}"#);
            for pod in [
                format!(r#"{{"spec":{{"containers":[],{security}}}}}"#),
                format!(r#"{{"spec":{{"containers":[{{"name":"c",{security}}}]}}}}"#),
                format!(
                    r#"{{"spec":{{"containers":[],"initContainers":[{{"name":"c",{security}}}]}}}}"#
                ),
            ] {
                let outcome = reject_selinux_options(&Pod::decode(pod.as_bytes()).unwrap());
                assert_eq!(outcome.is_ok(), is_accepted, "{pod}");
            }
        }
    }
}
