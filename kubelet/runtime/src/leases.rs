//! containerd's leases, which keep downloads and snapshots from its garbage collection.

use containerd_client::services::v1::{
    content_client::ContentClient,
    leases_client::LeasesClient,
    {self as services},
};
use jiff::Timestamp;
use kontiki_json::Value;
use tonic::{Code, Status};

use crate::{
    Runtime,
    requests::{ignore, request},
};

/// Largest manifest that is read.
const MANIFEST_SIZE_MAX: i64 = 1 << 20;

/// Creates a lease, unless it exists.
pub async fn create(runtime: &Runtime, id: &str, expires: Option<Timestamp>) -> Result<(), Status> {
    let label = expires.map(|time| ("containerd.io/gc.expire".to_owned(), time.to_string()));
    let lease = services::CreateRequest { id: id.to_owned(), labels: label.into_iter().collect() };
    let mut leases = LeasesClient::new(runtime.channel().clone());
    ignore(Code::AlreadyExists, leases.create(request(lease, None)).await)
}

/// Deletes a lease, if it exists.
pub async fn delete(runtime: &Runtime, id: &str) -> Result<(), Status> {
    let lease = services::DeleteRequest { id: id.to_owned(), sync: false };
    let mut leases = LeasesClient::new(runtime.channel().clone());
    ignore(Code::NotFound, leases.delete(request(lease, None)).await)
}

/// What was downloaded under a lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Download {
    /// Bytes so far.
    pub bytes: i64,
    /// Bytes of the image's layers, once its manifest is there.
    pub total: Option<i64>,
    /// Whether a blob is incomplete.
    pub is_active: bool,
}

/// Adds up the complete and the incomplete blobs of a lease.
pub async fn download(runtime: &Runtime, id: &str) -> Result<Download, Status> {
    let mut content = ContentClient::new(runtime.channel().clone());
    let list = request(services::ListResourcesRequest { id: id.to_owned() }, None);
    let listed = LeasesClient::new(runtime.channel().clone()).list_resources(list).await?;
    let mut download = Download::default();
    for services::Resource { id, r#type } in listed.into_inner().resources {
        if r#type == "ingests" {
            let reply =
                content.status(request(services::StatusRequest { r#ref: id }, None)).await?;
            download.bytes += reply.into_inner().status.map_or(0, |status| status.offset);
            download.is_active = true;
        } else if r#type == "content" {
            let reply = content.info(request(services::InfoRequest { digest: id }, None)).await?;
            let info = reply.into_inner().info.unwrap_or_default();
            download.bytes += info.size;
            let is_manifest = info.labels.contains_key("containerd.io/gc.ref.content.config");
            if is_manifest && info.size <= MANIFEST_SIZE_MAX {
                download.total = Some(size_of_layers(runtime, info.digest).await?);
            }
        }
    }
    Ok(download)
}

async fn size_of_layers(runtime: &Runtime, digest: String) -> Result<i64, Status> {
    let read = request(services::ReadContentRequest { digest, offset: 0, size: 0 }, None);
    let mut parts = ContentClient::new(runtime.channel().clone()).read(read).await?.into_inner();
    let mut bytes = Vec::new();
    while let Some(part) = parts.message().await? {
        bytes.extend(part.data);
    }
    let manifest: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let layers = manifest["layers"].as_array().into_iter().flatten();
    Ok(layers.filter_map(|layer| layer["size"].as_i64()).fold(0, i64::saturating_add))
}
