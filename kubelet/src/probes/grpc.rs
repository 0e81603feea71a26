//! Probes with gRPC's health checking protocol (`grpc.health.v1.Health/Check`), without TLS as in
//! Kubernetes.

use std::{io, time::Duration};

use http::uri::PathAndQuery;
use tokio::time::{Instant, timeout_at};
use tonic::{
    Code, Request, Status,
    client::Grpc,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use super::error::ProbeError;

const CHECK: &str = "/grpc.health.v1.Health/Check";
const SERVING: i32 = 1;
/// The names of the statuses by number.
const NAMES: [&str; 4] = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];

/// The service to check; empty for the whole server.
#[derive(Clone, PartialEq, Eq, prost::Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

/// Checks the health of a service at `HOST:PORT`. The errors are those of Kubernetes.
pub async fn probe(address: &str, service: &str, limit: Duration) -> Result<(), ProbeError> {
    let end = Instant::now() + limit;
    let Ok(channel) = timeout_at(end, connect(address)).await else {
        return Err(ProbeError::Failed(format!(
            "timeout: failed to connect service {address:?} within {limit:?}: context deadline \
             exceeded"
        )));
    };
    let response = timeout_at(end, check(channel?, service)).await;
    let late = |_| Err(format!("timeout: health rpc did not complete within {limit:?}"));
    response.unwrap_or_else(late).map_err(ProbeError::Failed)
}

async fn connect(address: &str) -> Result<Channel, ProbeError> {
    let unreachable = |error: &(dyn std::error::Error + 'static)| {
        // The root cause is at the end of the chain.
        let mut cause = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        let message = format!("error: failed to connect service at {address:?}: {cause}");
        match cause.downcast_ref::<io::Error>() {
            Some(cause) => ProbeError::from_connect(cause, message),
            None => ProbeError::Failed(message),
        }
    };
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .and_then(|endpoint| endpoint.user_agent("kube-probe/1.36"))
        .map_err(|error| unreachable(&error))?;
    endpoint.connect().await.map_err(|error| unreachable(&error))
}

async fn check(channel: Channel, service: &str) -> Result<(), String> {
    let failed = |error: &dyn std::error::Error| format!("error: health rpc probe failed: {error}");
    let mut client = Grpc::new(channel);
    client.ready().await.map_err(|error| failed(&error))?;
    let request = Request::new(HealthCheckRequest { service: service.to_owned() });
    let codec = ProstCodec::<HealthCheckRequest, HealthCheckResponse>::default();
    let response = client.unary(request, PathAndQuery::from_static(CHECK), codec).await;
    let status = response.map_err(|refused| explain(&refused))?.into_inner().status;
    if status == SERVING {
        return Ok(());
    }
    let name = usize::try_from(status).ok().and_then(|number| NAMES.get(number));
    let name = name.map_or_else(|| status.to_string(), |name| (*name).to_owned());
    Err(format!("service unhealthy (responded with {name:?})"))
}

fn explain(refused: &Status) -> String {
    match refused.code() {
        Code::Unimplemented => format!(
            "error: this server does not implement the grpc health protocol \
             (grpc.health.v1.Health): {}",
            refused.message()
        ),
        code => format!(
            "error: health rpc probe failed: rpc error: code = {code:?} desc = {}",
            refused.message()
        ),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::transport::Server;
    use tonic_health::{ServingStatus, server::health_reporter};

    use super::*;

    #[tokio::test]
    async fn serving_status_decides() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (reporter, service) = health_reporter();
        reporter.set_service_status("well", ServingStatus::Serving).await;
        reporter.set_service_status("ill", ServingStatus::NotServing).await;
        let serving = Server::builder()
            .add_service(service)
            .serve_with_incoming(TcpListenerStream::new(listener));
        let asking = async {
            let ask = |service: &'static str| probe(&address, service, Duration::from_secs(20));
            assert_eq!(ask("").await, Ok(()));
            assert_eq!(ask("well").await, Ok(()));
            let ill = "service unhealthy (responded with \"NOT_SERVING\")";
            assert_eq!(ask("ill").await, Err(ProbeError::Failed(ill.to_owned())));
            let unknown = ask("unknown").await.unwrap_err();
            let unknown = unknown.message();
            let expected = "error: health rpc probe failed: rpc error: code = NotFound desc = ";
            assert!(unknown.starts_with(expected), "{unknown}");
        };
        tokio::select! { biased;
            () = asking => {}
            ended = serving => panic!("{ended:?}"),
        }
    }

    #[tokio::test]
    async fn unreachable_and_silent_servers_fail() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        // It accepts connections and never responds.
        let silent = probe(&address, "", Duration::from_millis(50)).await.unwrap_err();
        let expected = "timeout: health rpc did not complete within 50ms";
        assert_eq!(silent, ProbeError::Failed(expected.to_owned()));
        drop(listener);
        let refused = probe(&address, "", Duration::from_secs(20)).await.unwrap_err();
        let expected = format!("error: failed to connect service at {address:?}: ");
        assert!(
            matches!(&refused, ProbeError::Failed(m) if m.starts_with(&expected)),
            "{refused:?}"
        );
    }
}
