//! Events of a watch in the form and encoding that its client asked for.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use kontiki_api::Status;
use kontiki_base::query::Query;
use kontiki_json::{Value, json};
use kontiki_raft::types::Revision;
use kontiki_resources::protobuf::encode;

use crate::{
    cache::{
        Resource,
        event::{self, Event, EventType},
        object::Object,
    },
    verbs::{
        negotiation::{Encoding, Form, NegotiatedFormat},
        node_view::NodeView,
        response_body,
    },
};

/// Writes JSON lines or protobuf frames.
pub(super) struct Encoder {
    pub(super) resource: Arc<Resource>,
    pub(super) query: Query,
    pub(super) format: NegotiatedFormat,
    pub(super) view: Option<NodeView>,
    pub(super) repeats_columns: bool,
    pub(super) has_sent_columns: AtomicBool,
}

impl Encoder {
    /// Changes of objects, one after the other.
    pub(super) fn events(&self, events: &[(EventType, &Event)]) -> Bytes {
        let is_whole = self.format.form == Form::Object && self.view.is_none();
        if let [(kind, event)] = events
            && is_whole
            && self.format.encoding == Encoding::Json
            && let Some(line) = event.shared_line(*kind)
        {
            return line;
        }
        let mut out = Vec::new();
        if is_whole {
            let lengths = events.iter().map(|(kind, event)| event.object_for(*kind).json_len());
            out.reserve(lengths.sum::<usize>() + events.len() * event::LINE_FRAME_BYTES);
        }
        let is_shared = is_whole && self.format.encoding == Encoding::Protobuf;
        for (kind, event) in events {
            if is_shared {
                out.extend_from_slice(&self.shared_frame(*kind, event));
            } else {
                self.object(&mut out, *kind, event.object_for(*kind));
            }
        }
        out.into()
    }

    fn shared_frame(&self, kind: EventType, event: &Event) -> Bytes {
        event.shared_frame(kind, || {
            let mut frame = Vec::new();
            self.object(&mut frame, kind, event.object_for(kind));
            frame.into()
        })
    }

    /// Appends the event of an object.
    pub(super) fn object(&self, out: &mut Vec<u8>, kind: EventType, object: &Object) {
        let reduced = self.view.as_ref().and_then(|view| view.reduced(object));
        let object = reduced.as_ref().unwrap_or(object);
        match self.format.form {
            Form::Object => object.with_json(|json| self.frame(out, kind.name(), json)),
            Form::Metadata => {
                let partial = response_body::partial_json(&object.json(), self.format.meta);
                self.frame(out, kind.name(), &partial);
            }
            Form::Table => {
                let table = self.table(&[object.value()], object.revision);
                self.frame(out, kind.name(), table.to_string().as_bytes());
            }
        }
    }

    /// Appends a bookmark, which may mark the end of the initial objects.
    pub(super) fn bookmark(&self, out: &mut Vec<u8>, revision: Revision, initial_end: bool) {
        let row = &self.resource.row;
        let mut metadata =
            json!({"resourceVersion": revision.to_string(), "creationTimestamp": null});
        if initial_end {
            metadata["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        }
        let object = match self.format.form {
            Form::Object => {
                json!({"kind": row.kind, "apiVersion": row.api_version(), "metadata": metadata})
            }
            Form::Metadata => {
                response_body::metadata_only(&json!({"metadata": metadata}), self.format.meta)
            }
            Form::Table => {
                let mut table = self.table(&[], revision);
                if initial_end {
                    let object = json!({"metadata": metadata});
                    let object = response_body::metadata_only(&object, self.format.meta);
                    table["rows"] = json!([{"cells": [], "object": object}]);
                }
                table
            }
        };
        self.frame(out, "BOOKMARK", object.to_string().as_bytes());
    }

    /// The event that ends a watch with an error.
    pub(super) fn error(&self, status: &Status) -> Bytes {
        let mut out = Vec::new();
        self.frame(&mut out, "ERROR", &status.encode());
        out.into()
    }

    fn frame(&self, out: &mut Vec<u8>, kind: &str, object: &[u8]) {
        if self.format.encoding != Encoding::Protobuf {
            return event::write_line(out, kind, object);
        }
        let value = Value::parse(object).ok();
        let frame = value.and_then(|value| encode::watch_frame(kind, &value).ok());
        // Kinds without a protobuf message were refused with 406 before.
        out.extend_from_slice(&frame.unwrap_or_default());
    }

    fn table(&self, objects: &[Value], revision: Revision) -> Value {
        let metadata = json!({"resourceVersion": revision.to_string()});
        let mut table =
            response_body::table(&self.resource, objects, &self.query, &metadata, self.format.meta);
        if self.has_sent_columns.swap(true, Ordering::Relaxed) && !self.repeats_columns {
            table["columnDefinitions"] = Value::Null;
        }
        table
    }
}
