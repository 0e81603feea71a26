//! Endpoints that other crates add to the API server's port.

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response};
use kontiki_api::user::UserInfo;

use crate::response::Body;

/// Serves all paths below a prefix.
///
/// Requests are authenticated; the extension has to authorize them.
pub trait Extension: Send + Sync + 'static {
    fn call(
        &self,
        user: &UserInfo,
        request: Request<Bytes>,
    ) -> impl Future<Output = Response<Body>> + Send;
}

/// An [`Extension`] as a trait object. `admission::DynPlugin` says why this is not `async_trait`.
pub trait DynExtension: Send + Sync + 'static {
    fn call<'a>(
        &'a self,
        user: &'a UserInfo,
        request: Request<Bytes>,
    ) -> BoxFuture<'a, Response<Body>>;
}

impl<E: Extension> DynExtension for E {
    fn call<'a>(
        &'a self,
        user: &'a UserInfo,
        request: Request<Bytes>,
    ) -> BoxFuture<'a, Response<Body>> {
        Box::pin(Extension::call(self, user, request))
    }
}
