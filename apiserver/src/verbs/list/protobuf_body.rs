//! Lists in protobuf.
//!
//! A protobuf list starts with its length. So the objects are encoded twice, once for the length
//! and once to be sent, and never held all at once.

use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, stream};
use kontiki_api::catalogue::ApiResource;
use kontiki_json::Value;
use kontiki_resources::protobuf::{Error, encode, message::Message};

use super::{CHUNK_BYTES, Form, Objects};
use crate::{
    cache::object::Object,
    response::{Body, BodyError},
};

/// Objects measured before the task yields.
const STEP: usize = 64;

/// The body of a list.
pub(super) fn body(row: &ApiResource, form: Form, metadata: &Value, objects: Objects) -> Body {
    let (api_version, kind, list_kind) = match form {
        Form::Metadata => {
            let kind = "PartialObjectMetadata".to_owned();
            ("meta.k8s.io/v1".to_owned(), kind.clone(), kind + "List")
        }
        _ => (row.api_version(), row.kind.to_string(), row.list_kind.to_string()),
    };
    let head = encode::list_metadata(metadata).0;
    // These are references to objects of the snapshot.
    let objects = objects.collect();
    let writer =
        ListEncoder { api_version, kind, list_kind, head, objects, next: 0, end_sent: None };
    Body::stream(chunks(writer))
}

struct ListEncoder {
    api_version: String,
    kind: String,
    list_kind: String,
    head: Vec<u8>,
    objects: Vec<Arc<Object>>,
    next: usize,
    /// `None` until the length is sent; then whether the end is sent.
    end_sent: Option<bool>,
}

fn chunks(writer: ListEncoder) -> impl Stream<Item = Result<Bytes, BodyError>> + Send {
    stream::unfold(writer, |mut writer| async move {
        let piece = match writer.end_sent {
            None => writer.encode_head().await,
            Some(false) => writer.encode_items(),
            Some(true) => return None,
        };
        Some((piece.map(Bytes::from).map_err(Into::into), writer))
    })
}

impl ListEncoder {
    fn item(&self, object: &Object) -> Result<Vec<u8>, Error> {
        encode::list_item(&self.api_version, &self.kind, &object.value())
    }

    async fn encode_head(&mut self) -> Result<Vec<u8>, Error> {
        let mut length = self.head.len();
        for step in self.objects.chunks(STEP) {
            for object in step {
                length += self.item(object)?.len();
            }
            tokio::task::yield_now().await;
        }
        let mut out = encode::envelope(&self.api_version, &self.list_kind, length);
        out.0.append(&mut self.head);
        self.end_sent = Some(false);
        Ok(out.0)
    }

    fn encode_items(&mut self) -> Result<Vec<u8>, Error> {
        let mut out = Message::default();
        while out.0.len() < CHUNK_BYTES {
            let Some(object) = self.objects.get(self.next) else {
                encode::finish_envelope(&mut out);
                self.end_sent = Some(true);
                break;
            };
            out.0.extend(self.item(object)?);
            self.next += 1;
        }
        Ok(out.0)
    }
}
