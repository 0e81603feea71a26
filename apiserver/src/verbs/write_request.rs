//! The steps that create, update, patch and apply share: before the body is read, and after the
//! write.

use std::sync::Arc;

use http::{Response, StatusCode, header};
use kontiki_api::Status;
use kontiki_base::query::Query;

use super::{
    field_manager,
    negotiation::{self, NegotiatedFormat},
    options, response_body,
    stored::StoredObject,
};
use crate::{
    cache::{ObjectRef, Resource},
    request_context::RequestContext,
    response::Body,
    writer::Writer,
};

/// A request that writes one object.
pub(super) struct WriteRequest {
    pub(super) resource: Arc<Resource>,
    pub(super) writer: Writer,
    namespace: String,
    name: String,
    format: NegotiatedFormat,
}

impl WriteRequest {
    /// Reads headers and query. `options` is the kind of the verb's options, such as
    /// `UpdateOptions`, which errors name.
    pub(super) fn read(
        context: &RequestContext,
        options: &str,
        applies: bool,
    ) -> Result<WriteRequest, Status> {
        let format = negotiation::negotiate(context.header(header::ACCEPT))?;
        let dry_run = options::dry_run(context, options)?;
        field_manager::validate_options(context, options, applies)?;
        let resource = context.resource_to_write()?;
        Ok(WriteRequest {
            writer: context.writer(dry_run),
            namespace: resource.scope(&context.info.namespace).to_owned(),
            name: context.info.name.clone(),
            resource,
            format,
        })
    }

    /// The object in the URL.
    pub(super) fn target(&self) -> ObjectRef<'_> {
        ObjectRef { resource: &self.resource, namespace: &self.namespace, name: &self.name }
    }

    /// Answers with the object as written: 201 if it is new.
    pub(super) fn respond(
        &self,
        stored: StoredObject,
        query: &Query,
    ) -> Result<Response<Body>, Status> {
        let code = if stored.created { StatusCode::CREATED } else { StatusCode::OK };
        let response =
            response_body::object(code, &self.resource, stored.json, self.format, query)?;
        Ok(response_body::with_revision(response, stored.revision))
    }
}
