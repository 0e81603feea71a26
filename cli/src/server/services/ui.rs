//! The web UI below `/ui/`. The API server serves this prefix without authentication.

use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use kontiki_api::user::UserInfo;
use kontiki_apiserver::{ApiServer, Body, Extension};

pub(super) fn start(api: &ApiServer) {
    api.extend(kontiki_ui::PREFIX, Arc::new(Files));
}

struct Files;

impl Extension for Files {
    async fn call(&self, _: &UserInfo, request: Request<Bytes>) -> Response<Body> {
        kontiki_ui::respond(&request).map(Body::full)
    }
}
