//! Post-start and pre-stop hooks. They have no timeout of their own: the caller cancels them at the
//! end of the pod's grace period.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, LifecycleHandler};
use kontiki_api::time::seconds_or_zero;

use super::{OperationContext, error::Error};
use crate::probes::{http, target};

/// Runs a hook to its end. The error is the message of an event.
pub(super) async fn run(
    pod_context: &OperationContext,
    container: &Container,
    id: &str,
    hook: &LifecycleHandler,
) -> Result<(), Error> {
    if let Some(exec) = &hook.exec {
        let command = exec.command.clone().unwrap_or_default();
        let output = pod_context.context.runtime.exec(id, &command, None).await;
        let output = output?;
        return match output.exit_code {
            0 => Ok(()),
            code => Err(Error::HookFailed { command, code, output: output.output }),
        };
    }
    if let Some(get) = &hook.http_get {
        let address = pod_context.sandbox.as_ref().and_then(|sandbox| sandbox.addresses.first());
        let address = address.or(pod_context.context.options.node_addresses.first());
        let address = address.copied().ok_or(Error::NoAddress)?;
        let mut request = target::http(get, container, address).map_err(Error::Invalid)?;
        if !request.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("user-agent")) {
            request.headers.push(("user-agent".to_owned(), "kube-lifecycle/1.36".to_owned()));
        }
        // As in the kubelet, any response counts as success.
        let response = http::get_following_redirects(&request, Duration::MAX).await;
        return response.map(drop).map_err(Error::HttpHook);
    }
    if let Some(sleep) = &hook.sleep {
        tokio::time::sleep(seconds_or_zero(sleep.seconds)).await;
    }
    Ok(())
}
