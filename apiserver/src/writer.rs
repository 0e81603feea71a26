//! The identity and mode of a write.

use std::sync::Arc;

use jiff::Timestamp;
use kontiki_api::user::UserInfo;
use kontiki_base::Fence;
use kontiki_json::Value;

use crate::{
    conversions::Conversions, request_annotations::RequestAnnotations, shared_seat::SharedSeat,
};

/// The identity and mode of a write.
#[derive(Clone)]
pub struct Writer {
    pub user: Arc<UserInfo>,
    /// Whether the writer is a part of this server or a node, which know Kontiki's marks.
    pub is_component: bool,
    /// Time of the request.
    pub now: Timestamp,
    /// The leadership that the write is valid under; the store refuses it once that has ended.
    pub fence: Option<Fence>,
    /// Whether this is a dry run, which performs every step except the write.
    pub dry_run: bool,
    /// Collects warnings and audit annotations.
    pub annotations: Arc<RequestAnnotations>,
    /// The options of the request as admission shows them, without `dryRun`.
    pub options: Arc<Value>,
    /// The seats or the in-flight permit of the request.
    pub seat: SharedSeat,
    /// The field manager in `managedFields`.
    pub manager: Arc<str>,
    /// How the write changes `managedFields`.
    pub managed_fields: ManagedFieldsMode,
    /// Conversions of its object by a webhook.
    pub(crate) conversions: Arc<Conversions>,
}

/// How a write changes `managedFields`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ManagedFieldsMode {
    /// The manager gets the fields that the write changes.
    Update,
    /// The object to be written has its `managedFields` already.
    AlreadySet,
}

impl Writer {
    /// Returns the writer for the API server's own writes as the leader.
    pub(crate) fn leader(fence: Fence) -> Writer {
        Writer { fence: Some(fence), ..Writer::server() }
    }

    /// The API server's own writes.
    pub fn server() -> Writer {
        Writer {
            user: Arc::new(UserInfo::new("system:apiserver", &[kontiki_api::user::MASTERS])),
            is_component: true,
            now: Timestamp::now(),
            fence: None,
            dry_run: false,
            annotations: Arc::default(),
            options: Arc::default(),
            seat: SharedSeat::default(),
            manager: "kube-apiserver".into(),
            managed_fields: ManagedFieldsMode::Update,
            conversions: Arc::default(),
        }
    }
}
