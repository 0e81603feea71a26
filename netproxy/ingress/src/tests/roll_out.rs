//! Pods are replaced under load.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};

use http::StatusCode;
use hyper::{client::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use kontiki_base::{
    CancellationToken,
    tasks::{TaskKind, Tasks},
};
use tokio::net::{TcpListener, TcpStream};

use super::world::{Setup, World, echo, get, read, run};

/// A pod that ends at once when it is told to, with all its connections.
async fn mortal_pod() -> (SocketAddr, CancellationToken) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, tasks) = (listener.local_addr().unwrap(), Tasks::new());
    let (end, all) = (tasks.shutdown(), tasks.clone());
    tasks.spawn_infallible(TaskKind::logged("pod"), async move {
        let accept = async {
            while let Ok((stream, _)) = listener.accept().await {
                let end = all.shutdown();
                all.spawn_infallible(TaskKind::logged("pod connection"), async move {
                    let service = service_fn(|request| async {
                        Ok::<_, std::convert::Infallible>(echo(request).await)
                    });
                    let served = hyper::server::conn::http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), service);
                    end.run_until_cancelled(served).await;
                });
            }
        };
        all.shutdown().run_until_cancelled(accept).await;
    });
    (address, end)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_while_pods_are_replaced() {
    let mut pods = vec![mortal_pod().await, mortal_pod().await];
    let world = World::start(&[pods[0].0, pods[1].0], Setup::default()).await;
    let (done, sent) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let clients = (0..8).map(|_| {
        let (to, done, sent) = (world.http, done.clone(), sent.clone());
        async move {
            let stream = TcpStream::connect(to).await.unwrap();
            let (mut sender, io) = http1::handshake(TokioIo::new(stream)).await.unwrap();
            run(async move { drop(io.await) });
            while !done.load(Relaxed) {
                sender.ready().await.unwrap();
                let (status, _, text) =
                    read(sender.send_request(get("/")).await.unwrap()).await.unwrap();
                assert_eq!(status, StatusCode::OK, "{text}");
                sent.fetch_add(1, Relaxed);
            }
        }
    });
    let replacing = async {
        for _ in 0..50 {
            let goal = sent.load(Relaxed) + 20;
            while sent.load(Relaxed) < goal {
                tokio::task::yield_now().await;
            }
            pods.push(mortal_pod().await);
            // The pod ends before the proxy knows.
            pods.remove(0).1.cancel();
            tokio::task::yield_now().await;
            world.service("web", &[pods[0].0, pods[1].0]).await;
        }
        done.store(true, Relaxed);
    };
    tokio::join!(futures::future::join_all(clients), replacing);
}
