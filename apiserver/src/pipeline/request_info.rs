//! Parses method, path and query.

use std::sync::Arc;

use futures::FutureExt;
use kontiki_access::request_info::RequestInfo;
use kontiki_base::query;

use super::{Flow, StageFuture};
use crate::{request_context::RequestContext, server_state::ServerState};

pub(super) fn run<'a>(_: &'a Arc<ServerState>, context: &'a mut RequestContext) -> StageFuture<'a> {
    context.query = query::Query::parse(context.parts.uri.query().unwrap_or_default());
    let path = query::decode_path(context.parts.uri.path());
    context.info = RequestInfo::parse(&context.parts.method, &path, &context.query);
    async { Ok(Flow::Continue) }.boxed()
}
