//! What a server does while its store is behind, and with requests whose clients have gone.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures::{FutureExt, future::join_all};
use http::{Method, Request};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kontiki_apiserver::ApiServer;
use kontiki_base::{
    pki::CertificateRequest,
    tasks::TaskKind,
    tls::{self, Roots},
};
use kontiki_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::sleep,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{
    fairness::allow,
    faulty_store::FaultyStore,
    support::{CONFIG_MAPS, Cluster, config_map},
};

async fn start() -> (Cluster, Arc<FaultyStore>) {
    let cluster = Cluster::start().await;
    allow(&cluster, &cluster.admin()).await;
    let store = Arc::new(FaultyStore::new(&cluster.store));
    let server = ApiServer::on_backend(cluster.options.clone(), store.clone(), &cluster.tasks);
    let cluster = cluster.served_by(server.unwrap());
    cluster.server.ready().wait_for(|ready| *ready).await.unwrap();
    (cluster, store)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_of_deletions_is_refused_while_controllers_wait_for_the_store() {
    flood_is_refused(Method::DELETE, "application/json", 404).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_of_new_pods_is_refused_also_as_server_side_apply() {
    flood_is_refused(Method::PATCH, "application/apply-patch+yaml", 400).await;
}

/// Floods a missing pod with requests. Those that get a turn end with `served_code`.
async fn flood_is_refused(method: Method, media_type: &str, served_code: u16) {
    let (cluster, store) = start().await;
    let admin = cluster.admin();
    let controller = cluster.component("system:kube-controller-manager");

    store.holds_config_maps.send_replace(true);
    let objects = Vec::from_iter((0..20).map(|number| config_map(&format!("own-{number}"))));
    let own_work = join_all(objects.iter().map(|object| controller.create(CONFIG_MAPS, object)));
    let pod = "/api/v1/namespaces/default/pods/none?fieldManager=test";
    let request = || admin.call(method.clone(), pod, media_type, "{}");
    let flooding = async {
        for _ in 0..6 {
            sleep(Duration::from_millis(600)).await;
            assert_eq!(request().await.code, served_code);
        }
        let refusal = async |_| {
            let response = request().await;
            if response.code == 429 { Ok(response) } else { Err(response.code) }
        };
        let refusals = (0..100).map(|number| refusal(number).boxed_local());
        let (refused, _) = futures::future::select_ok(refusals).await.unwrap();
        assert!(refused.refusal().contains("the cluster is overloaded"));
        dry_runs_and_warnings_pass(&cluster).await;
        assert_eq!(admin.get(CONFIG_MAPS).await.ok()["items"], json!([]));
        store.holds_config_maps.send_replace(false);
    };
    let (created, ()) = tokio::join!(own_work, flooding);
    assert!(created.iter().all(|response| response.code == 201));
    cluster.stop().await;
}

/// Sends so many of each at once that an overloaded server would refuse most, if they had to wait.
async fn dry_runs_and_warnings_pass(cluster: &Cluster) {
    let admin = cluster.admin();
    let options = json!({"dryRun": ["All"]});
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "deleteOptions": options});
    for (method, path, body, code) in [
        (Method::DELETE, "pods/none?dryRun=All", json!({}), 404),
        (Method::DELETE, "pods/none", options, 404),
        (Method::POST, "pods/none/eviction", eviction, 404),
        (Method::POST, "events", json!({"type": "Warning"}), 422),
    ] {
        let path = format!("/api/v1/namespaces/default/{path}");
        let call = |_| admin.call(method.clone(), &path, "application/json", body.to_string());
        for response in join_all((0..100).map(call)).await {
            assert_eq!(response.code, code, "{path} {body}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_is_dropped_when_its_client_has_gone() {
    let (cluster, store) = start().await;
    cluster.admin().create(CONFIG_MAPS, &config_map("kept")).await.ok();
    let address = cluster.listen().await;
    let stream = connect(&cluster, address).await;
    let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.unwrap();
    cluster.tasks.spawn_infallible(TaskKind::logged("test connection"), connection.map(drop));

    store.holds_config_maps.send_replace(true);
    let request = Request::delete(format!("https://{address}{CONFIG_MAPS}/kept"));
    let response = sender.send_request(request.body(String::new()).unwrap());
    while store.holds_config_maps.is_closed() {
        sleep(Duration::from_millis(10)).await;
    }
    drop(response);
    store.holds_config_maps.closed().await;
    store.holds_config_maps.send_replace(false);
    cluster.admin().get(&format!("{CONFIG_MAPS}/kept")).await.ok();
    drop(sender);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_outlasts_the_requests_that_were_cancelled_during_a_pause() {
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const SETTINGS: u8 = 4;
    const GO_AWAY: u8 = 7;
    /// The flags of a whole request, and `GET https://a/` in HPACK.
    const WHOLE: u8 = 0b101;
    const GET: &[u8] = b"\x82\x87\x84\x01\x01a";
    const CANCEL: &[u8] = &[0, 0, 0, 8];
    let frame = |kind: u8, flags: u8, id: u32, payload: &[u8]| {
        let length = u8::try_from(payload.len()).unwrap();
        [&[0, 0, length, kind, flags][..], &id.to_be_bytes(), payload].concat()
    };
    let last_id = 201;
    let mut backlog = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    backlog.extend(frame(SETTINGS, 0, 0, &[]));
    for id in (1..last_id).step_by(2) {
        backlog.extend(frame(HEADERS, WHOLE, id, GET));
        backlog.extend(frame(RESET, 0, id, CANCEL));
    }
    backlog.extend(frame(HEADERS, WHOLE, last_id, GET));

    let cluster = Cluster::start().await;
    let mut stream = connect(&cluster, cluster.listen().await).await;
    stream.write_all(&backlog).await.unwrap();
    stream.flush().await.unwrap();
    loop {
        let length_and_kind = stream.read_u32().await.unwrap();
        let [.., kind] = length_and_kind.to_be_bytes();
        let _flags = stream.read_u8().await.unwrap();
        let id = stream.read_u32().await.unwrap();
        assert_ne!(kind, GO_AWAY);
        if (kind, id) == (HEADERS, last_id) {
            break;
        }
        let length = (length_and_kind >> 8) as usize;
        stream.read_exact(&mut vec![0; length]).await.unwrap();
    }
    drop(stream);
    cluster.stop().await;
}

/// Opens an administrator's connection for HTTP/2.
async fn connect(cluster: &Cluster, address: SocketAddr) -> TlsStream<TcpStream> {
    let request = CertificateRequest::client("admin", Some("system:masters"));
    let identity = cluster.authority.issue(&request).unwrap();
    let roots = Roots { pem: cluster.authority.certificate_pem.clone() };
    let config = tls::client_config(&roots, Some(&identity), &[b"h2"]).unwrap();
    let stream = TcpStream::connect(address).await.unwrap();
    TlsConnector::from(Arc::new(config)).connect(address.ip().into(), stream).await.unwrap()
}
