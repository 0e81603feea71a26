//! JSON bodies of requests and responses.

use bytes::Bytes;
use http::{Request, Response, header};
use kontiki_api::Status;
use kontiki_apiserver::Body;
use serde::{Serialize, de::DeserializeOwned};

pub fn decode<T: DeserializeOwned>(request: &Request<Bytes>) -> Result<T, Status> {
    serde_json::from_slice(request.body())
        .map_err(|error| Status::bad_request(format!("invalid request body: {error}")))
}

pub fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, Status> {
    serde_json::to_vec(value).map_err(|error| Status::internal_error(&error.to_string()))
}

pub fn json<T: Serialize>(value: &T) -> Result<Response<Body>, Status> {
    let mut response = Response::new(Body::full(encode(value)?));
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
    Ok(response)
}
