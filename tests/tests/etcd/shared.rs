//! What the tests with a client library have in common.

use anyhow::Result;
use etcd_client::{Channel, Client, ConnectOptions, Error};
use kontiki_tests::server::Server;

/// A client with the credentials that kube-apiserver needs: an authority and a certificate.
pub(crate) async fn connect(server: &Server) -> Result<Client> {
    let options = ConnectOptions::new().with_require_leader(true);
    Ok(Client::from_channel(Channel::Tonic(server.store()?), Some(options)).await?)
}

/// Code and text of an error.
pub(crate) fn refusal<T>(result: Result<T, Error>) -> Option<(i32, String)> {
    match result {
        Err(Error::GRpcStatus(status)) => Some((status.code() as i32, status.message().to_owned())),
        _ => None,
    }
}
