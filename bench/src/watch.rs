//! Watches: events as they arrive, each with its time.

use std::time::Instant;

use anyhow::{Result, bail};
use bytes::BytesMut;
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use kontiki_json::Value;

use crate::connection::Connection;

/// A watch that is under way.
pub struct Watch {
    body: Incoming,
    buffer: BytesMut,
    searched: usize,
}

impl Watch {
    /// Watches a collection from a revision on.
    pub async fn open(connection: &mut Connection, collection: &str, from: &str) -> Result<Watch> {
        let uri = format!("{collection}?watch=true&resourceVersion={from}");
        let response = connection.send(Method::GET, &uri, None).await?;
        if !response.status().is_success() {
            bail!("{uri}: {}", response.status());
        }
        Ok(Watch { body: response.into_body(), buffer: BytesMut::new(), searched: 0 })
    }

    /// The next event's line and when it was complete; `None` when the watch has ended.
    pub async fn next(&mut self) -> Result<Option<(Instant, BytesMut)>> {
        self.next_until(memchr::memchr).await
    }

    /// Like `next`, but returns the lines of all events that have arrived.
    pub async fn next_lines(&mut self) -> Result<Option<(Instant, BytesMut)>> {
        self.next_until(memchr::memrchr).await
    }

    /// The bytes up to the line feed that `find` chooses.
    async fn next_until(
        &mut self,
        find: fn(u8, &[u8]) -> Option<usize>,
    ) -> Result<Option<(Instant, BytesMut)>> {
        loop {
            let fresh = &self.buffer[self.searched..];
            if let Some(offset) = find(b'\n', fresh) {
                let line = self.buffer.split_to(self.searched + offset + 1);
                self.searched = 0;
                return Ok(Some((Instant::now(), line)));
            }
            self.searched = self.buffer.len();
            match self.body.frame().await {
                None => return Ok(None),
                Some(frame) => {
                    if let Some(data) = frame?.data_ref() {
                        self.buffer.extend_from_slice(data);
                    }
                }
            }
        }
    }

    /// The first text of each of these fields in the next event. Parsing whole events would cost the
    /// generator more than the server spends on them, and both share the same cores.
    pub async fn next_fields<const N: usize>(
        &mut self,
        fields: [&str; N],
    ) -> Result<Option<(Instant, [Option<String>; N])>> {
        let Some((when, line)) = self.next().await? else { return Ok(None) };
        if first_text(&line, "type").as_deref() == Some("ERROR") {
            bail!("the watch failed: {}", String::from_utf8_lossy(&line));
        }
        Ok(Some((when, fields.map(|field| first_text(&line, field)))))
    }

    pub async fn next_json(&mut self) -> Result<Option<(Instant, Value)>> {
        match self.next().await? {
            None => Ok(None),
            Some((when, line)) => Ok(Some((when, serde_json::from_slice(&line)?))),
        }
    }
}

/// Returns the version from which a watch goes on after these lines. An error event has none.
pub(crate) fn last_version(lines: &[u8]) -> Option<String> {
    let last = lines.trim_ascii_end().rsplit(|byte| *byte == b'\n').next()?;
    first_text(last, "resourceVersion")
}

/// The first value of a field in compact JSON, at any depth, if it is text without escapes.
fn first_text(json: &[u8], field: &str) -> Option<String> {
    let key = ["\"", field, "\":\""].concat();
    let rest = &json[memchr::memmem::find(json, key.as_bytes())? + key.len()..];
    String::from_utf8(rest[..memchr::memchr(b'"', rest)?].to_vec()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_text_is_not_confused_by_similar_fields() {
        let line = br#"{"type":"ADDED","object":{"metadata":{"generateName":"g","name":"a",
            "managedFields":[{"f:nodeName":{}}]},"spec":{"containers":[{"name":"b"}]}}}"#;
        let found = ["type", "name", "nodeName"].map(|field| first_text(line, field));
        assert_eq!(found, [Some("ADDED".to_owned()), Some("a".to_owned()), None]);
    }

    #[test]
    fn a_watch_goes_on_after_its_last_event_unless_that_is_an_error() {
        let added = |version: u8| {
            format!(
                r#"{{"type":"ADDED","object":{{"metadata":{{"resourceVersion":"{version}"}}}}}}"#
            )
        };
        let error = r#"{"type":"ERROR","object":{"kind":"Status","metadata":{},"code":410}}"#;
        let after = |last: &str| last_version(format!("{}\n{last}\n", added(7)).as_bytes());
        assert_eq!(after(&added(9)).as_deref(), Some("9"));
        assert_eq!(after(error), None);
    }
}
