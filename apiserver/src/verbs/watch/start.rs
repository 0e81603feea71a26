//! Where a watch starts, and the objects that it sends first.

use std::sync::Arc;

use kontiki_api::{Status, field};
use kontiki_base::query::Query;
use kontiki_raft::types::Revision;

use crate::{
    cache::{
        Resource,
        object::Object,
        watch_cache::{Cursor, Expired},
    },
    request_context::RequestContext,
    server_state::ServerState,
    verbs::{get, list, selection::Selection, snapshot},
};

/// The start of a watch.
pub(super) struct Start {
    pub(super) cursor: Cursor,
    pub(super) revision: Revision,
    /// Objects that are sent as `ADDED` first.
    pub(super) initial: Box<dyn Iterator<Item = Arc<Object>> + Send>,
    /// Set if a bookmark has to mark the end of the initial objects.
    pub(super) initial_end: Option<Revision>,
    pub(super) expired: Option<Expired>,
}

pub(super) async fn start(
    state: &ServerState,
    context: &RequestContext,
    resource: &Resource,
    selection: &Selection,
) -> Result<Start, Status> {
    let query = &context.query;
    let version = query.get("resourceVersion").unwrap_or_default();
    let send_initial = query.get("sendInitialEvents").map(|_| query.flag("sendInitialEvents"));
    check_initial(query, send_initial)?;
    if send_initial != Some(true) && !matches!(version, "" | "0") {
        let revision = get::parse_revision(version)?;
        // The client may come from a server that is ahead of this one; starting below its revision
        // would repeat events.
        get::wait_for_revision(state, revision).await?;
        let empty = Box::new(std::iter::empty());
        let found = match selection.scope(resource.converted.is_some()) {
            Some(scope) => resource.cache.cursor_in(scope, revision),
            None => resource.cache.cursor_after(revision),
        };
        let (cursor, expired) = match found {
            Ok(cursor) => (cursor, None),
            Err(expired) => (resource.cache.snapshot(revision).cursor, Some(expired)),
        };
        return Ok(Start { cursor, revision, initial: empty, initial_end: None, expired });
    }
    get::wait_for_resource_version(state, version).await?;
    let snapshot = match send_initial {
        Some(false) => resource.cache.snapshot(state.caches.revision()),
        _ => snapshot::take(state, resource, selection).await?,
    };
    let (revision, cursor) = (snapshot.revision, snapshot.cursor);
    let wanted = selection.clone();
    let initial: Box<dyn Iterator<Item = Arc<Object>> + Send> = if send_initial == Some(false) {
        Box::new(std::iter::empty())
    } else {
        let walk = snapshot.index.walk(&selection.narrowest_prefix(), "");
        let is_later = list::converts(context, resource);
        Box::new(walk.filter(move |object| is_later || wanted.selects(object)))
    };
    let initial_end = (send_initial == Some(true)).then_some(revision);
    Ok(Start { cursor, revision, initial, initial_end, expired: None })
}

fn check_initial(query: &Query, send_initial: Option<bool>) -> Result<(), Status> {
    if send_initial.is_none() || query.get("resourceVersionMatch") == Some("NotOlderThan") {
        return Ok(());
    }
    let error = field::Error::forbidden(
        &field::Path::new("resourceVersionMatch"),
        "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
    );
    Err(Status::invalid("meta.k8s.io", "ListOptions", "", &error.into()))
}
