//! Requests with untyped JSON, and streams of lines.

use anyhow::{Context, Result};
use bytes::{Bytes, BytesMut};
use http::{Method, Request, header};
use http_body_util::BodyExt;
use kontiki_base::errors::root_cause;
use kontiki_client::{Body, Error};
use kontiki_json::Value;

use super::Session;

/// The requested format of objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accept {
    /// Plain objects.
    Json,
    /// The server's table, where it has one.
    Table,
    /// Whatever the path has.
    Any,
}

impl Accept {
    fn header(self) -> &'static str {
        match self {
            Accept::Json => "application/json",
            Accept::Table => "application/json;as=Table;v=v1;g=meta.k8s.io,application/json",
            Accept::Any => "application/json, */*",
        }
    }
}

impl Session {
    /// Reads one JSON value.
    pub async fn get(&self, uri: &str, accept: Accept) -> Result<Value, Error> {
        let body = self.open(uri, accept).await?;
        let bytes = collect(uri, body).await?;
        serde_json::from_slice(&bytes).map_err(|error| invalid(uri, &error))
    }

    /// Reads one JSON value; `None` if it does not exist.
    pub async fn find(&self, uri: &str) -> Result<Option<Value>, Error> {
        match self.get(uri, Accept::Json).await {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Sends one JSON value and reads the response.
    pub async fn send(
        &self,
        method: Method,
        uri: &str,
        content_type: &str,
        body: &Value,
    ) -> Result<Value, Error> {
        let body = body.to_string().into_bytes();
        let answer = self.client.call(method, uri, Some((content_type, body))).await?;
        if answer.body.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(&answer.body).map_err(|error| invalid(uri, &error))
    }

    /// Opens a stream of lines, such as a watch or a log.
    pub async fn lines(&self, uri: &str, accept: Accept) -> Result<Lines, Error> {
        Ok(Lines { body: self.open(uri, accept).await?, buffer: BytesMut::new() })
    }

    /// Posts JSON and returns the response as a stream.
    pub async fn post(&self, uri: &str, json: Vec<u8>) -> Result<Body, Error> {
        let request = Request::post(uri)
            .header(header::CONTENT_TYPE, "application/json")
            .body(Body::from(json))
            .map_err(|error| Error::InvalidRequest(format!("POST {uri}: {error}")))?;
        self.exchange(uri, request).await
    }

    /// Returns the body of a response as a stream.
    pub async fn open(&self, uri: &str, accept: Accept) -> Result<Body, Error> {
        let request = Request::get(uri)
            .header(header::ACCEPT, accept.header())
            .body(Body::empty())
            .map_err(|error| Error::InvalidRequest(format!("GET {uri}: {error}")))?;
        self.exchange(uri, request).await
    }

    async fn exchange(&self, uri: &str, request: Request<Body>) -> Result<Body, Error> {
        let response = self
            .client
            .send_request(request)
            .await
            .map_err(|error| Error::transport(root_cause(&*error), &*error, false))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response.into_body());
        }
        let bytes = collect(uri, response.into_body()).await.unwrap_or_default();
        Err(Error::refused(status, &bytes))
    }
}

fn invalid(uri: &str, error: &serde_json::Error) -> Error {
    Error::InvalidRequest(format!("{uri}: the response is not JSON: {error}"))
}

async fn collect(uri: &str, body: Body) -> Result<Bytes, Error> {
    let collected = body.collect().await.map_err(|error| Error::Transport {
        message: format!("{uri}: the response was interrupted: {error}"),
        outcome_unknown: false,
        invalid_certificate: false,
    })?;
    Ok(collected.to_bytes())
}

/// A response that is read line by line.
pub struct Lines {
    body: Body,
    buffer: BytesMut,
}

/// Longest line that is kept: an object has at most some megabytes.
const LINE_BYTES_MAX: usize = 64 << 20;

impl Lines {
    /// The next line without its end; `None` when the server has closed the stream.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let mut line = self.buffer.split_to(end + 1);
                line.truncate(end);
                return Ok(Some(line.freeze()));
            }
            anyhow::ensure!(
                self.buffer.len() < LINE_BYTES_MAX,
                "a line of the response is too long"
            );
            match self.body.frame().await {
                Some(frame) => {
                    let frame = frame.context("the stream was interrupted")?;
                    if let Ok(data) = frame.into_data() {
                        self.buffer.extend_from_slice(&data);
                    }
                }
                None if self.buffer.is_empty() => return Ok(None),
                None => return Ok(Some(self.buffer.split().freeze())),
            }
        }
    }
}
