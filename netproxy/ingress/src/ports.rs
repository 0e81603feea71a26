//! Opens the ports while there is something to serve, and reports one that is taken.

pub(crate) mod holders;

use std::{future::Future, os::fd::AsFd, sync::Arc, time::Duration};

use kontiki_base::tasks::{TaskKind, Tasks};
use tokio::{net::TcpListener, sync::watch, time::sleep};

use crate::{
    certificates::{self, Certificates},
    handover::Handover,
    listener::{self, Port},
    proxy::Proxy,
    threads::Threads,
};

/// How often a taken port is tried again.
const RETRY: Duration = Duration::from_secs(5);

/// The ports of a node; `None` is not served.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PortNumbers {
    pub(crate) http: Option<u16>,
    pub(crate) https: Option<u16>,
}

/// Serves the ports while they are in `open`, until the tasks are stopped.
pub(crate) fn serve(
    numbers: PortNumbers,
    proxy: &Arc<Proxy>,
    certificates: &Arc<Certificates>,
    open: &watch::Receiver<Vec<u16>>,
    handover: &Handover,
    tasks: &Tasks,
) -> Result<(), rustls::Error> {
    let tls = Arc::new(certificates::server_config(certificates.clone())?);
    let port = |number: Option<u16>, flag, tls| {
        number.map(|number| (Port { proxy: proxy.clone(), number, tls }, flag))
    };
    let ports = [
        port(numbers.http, "--ingress-http-port", None),
        port(numbers.https, "--ingress-https-port", Some(tls)),
    ];
    let (mut open, handover, group) = (open.clone(), handover.clone(), tasks.child());
    tasks.spawn(TaskKind::logged("ingress ports"), async move {
        // A node that never serves an Ingress has no threads for it.
        if !opened(&mut open, |_| true, &group).await {
            return Ok(());
        }
        let threads = Threads::start()?;
        for (port, flag) in ports.into_iter().flatten() {
            let _entered = threads.enter();
            let (open, handover, tasks) = (open.clone(), handover.clone(), group.clone());
            group.spawn_infallible(TaskKind::logged("ingress port"), async move {
                keep_open(port, flag, open, &handover, &tasks).await;
            });
        }
        group.shutdown().cancelled().await;
        group.stop().await;
        Ok::<(), std::io::Error>(())
    });
    Ok(())
}

/// Waits until there is something to serve; false if the tasks are stopped first.
async fn opened(
    open: &mut watch::Receiver<Vec<u16>>,
    is_port: impl Fn(&u16) -> bool,
    tasks: &Tasks,
) -> bool {
    // Without a sender the tasks are stopping.
    let opened = async { open.wait_for(|open| open.iter().any(&is_port)).await.is_ok() };
    tasks.shutdown().run_until_cancelled(opened).await == Some(true)
}

async fn keep_open(
    port: Port,
    flag: &str,
    mut open: watch::Receiver<Vec<u16>>,
    handover: &Handover,
    tasks: &Tasks,
) {
    let (shutdown, number) = (tasks.shutdown(), port.number);
    while opened(&mut open, |one| *one == number, tasks).await {
        let Some(listener) = shutdown.run_until_cancelled(bind(number, flag, handover)).await
        else {
            return;
        };
        let mut keeper = handover.keep(number, listener.as_fd());
        tracing::info!("serving Ingress on port {number}");
        let group = tasks.child();
        let closing = async {
            // Without a sender the tasks are stopping, and the next process may want the port.
            let is_unwanted = open.wait_for(|open| !open.contains(&number)).await.is_ok();
            if let Some(keeper) = keeper.take_if(|_| is_unwanted) {
                keeper.kill().await;
            }
            group.shutdown().cancel();
        };
        join_first(port.clone().run(listener, &group), closing).await;
        if let Some(keeper) = keeper {
            keeper.detach();
        }
    }
}

/// Runs both until the first has ended.
async fn join_first(first: impl Future<Output = ()>, second: impl Future<Output = ()>) {
    let mut first = std::pin::pin!(first);
    tokio::select! { biased;
        () = first.as_mut() => return,
        () = second => {}
    }
    first.await;
}

async fn bind(number: u16, flag: &str, handover: &Handover) -> TcpListener {
    let mut reported = false;
    loop {
        match handover.take(number).map_or_else(|| listener::bind(number), TcpListener::from_std) {
            Ok(listener) => return listener,
            Err(error) if !reported => {
                reported = true;
                tracing::warn!(
                    "cannot serve Ingress on port {number}, retrying: {error}. Stop the program that \
                     uses it, or choose another port with {flag}"
                );
            }
            Err(_) => {}
        }
        sleep(RETRY).await;
    }
}
