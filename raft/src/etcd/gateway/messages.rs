//! Reads the messages of a request's body, one JSON text after another, and passes them through
//! gRPC.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http_body_util::BodyExt;
use prost_reflect::MessageDescriptor;
use serde_json::value::RawValue;
use tonic::{
    Status,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

use super::json;
use crate::etcd::requests::REQUEST_BYTES_MAX;

/// Limit for the JSON of one message: the largest request in Base64, and its syntax.
const TEXT_BYTES_MAX: usize = 2 * REQUEST_BYTES_MAX;

/// The messages of a body.
pub(super) struct Messages<B> {
    body: B,
    input: MessageDescriptor,
    text: BytesMut,
}

impl<B> Messages<B>
where
    B: http_body::Body<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    pub(super) fn new(body: B, input: MessageDescriptor) -> Messages<B> {
        Messages { body, input, text: BytesMut::new() }
    }

    /// The message of a unary request; an empty body is an empty message.
    pub(super) async fn only(&mut self) -> Result<Bytes, Status> {
        while self.read().await? {}
        json::message(&self.input, &self.text)
    }

    /// The next message of a stream.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        let mut is_over = false;
        loop {
            let mut values = serde_json::Deserializer::from_slice(&self.text).into_iter();
            let value: Option<Result<&RawValue, _>> = values.next();
            let end = values.byte_offset();
            match value {
                None if is_over => return None,
                Some(Ok(value)) => {
                    let message = json::message(&self.input, value.get().as_bytes());
                    self.text.advance(end);
                    return Some(message);
                }
                Some(Err(error)) if is_over || !error.is_eof() => {
                    return Some(Err(Status::invalid_argument(error.to_string())));
                }
                _ => {}
            }
            match self.read().await {
                Ok(more) => is_over = !more,
                Err(status) => return Some(Err(status)),
            }
        }
    }

    /// Reads more of the body; `false` at its end.
    async fn read(&mut self) -> Result<bool, Status> {
        let Some(frame) = self.body.frame().await else { return Ok(false) };
        let frame = frame.map_err(|error| Status::cancelled(error.to_string()))?;
        if let Ok(data) = frame.into_data() {
            if self.text.len() + data.len() > TEXT_BYTES_MAX {
                return Err(Status::resource_exhausted("etcdserver: request is too large"));
            }
            self.text.extend_from_slice(&data);
        }
        Ok(true)
    }
}

/// A codec for messages that are already encoded.
#[derive(Clone, Copy)]
pub(super) struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = RawCodec;
    type Decoder = RawCodec;

    fn encoder(&mut self) -> RawCodec {
        RawCodec
    }

    fn decoder(&mut self) -> RawCodec {
        RawCodec
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::stream;
    use http_body::Frame;
    use http_body_util::StreamBody;

    use super::*;
    use crate::etcd::gateway::json::Call;

    #[tokio::test]
    async fn messages_are_separated_regardless_of_chunks() {
        let text = r#"{"ID": "7"} {"ID": 8}"#;
        let input = Call::from_path("/v3/lease/keepalive").unwrap().input();
        for size in 1..=text.len() {
            let pieces = text.as_bytes().chunks(size).map(Bytes::copy_from_slice);
            let frames = pieces.map(|piece| Ok::<_, Infallible>(Frame::data(piece)));
            let mut messages = Messages::new(StreamBody::new(stream::iter(frames)), input.clone());
            for id in [7, 8] {
                assert_eq!(&*messages.next().await.unwrap().unwrap(), [8, id], "{size}");
            }
            assert!(messages.next().await.is_none());
        }
    }

    #[tokio::test]
    async fn truncated_and_oversized_messages_are_refused() {
        let input = || Call::from_path("/v3/kv/put").unwrap().input();
        let body = |text: Vec<u8>| http_body_util::Full::new(Bytes::from(text));
        let mut messages = Messages::new(body(b"{".to_vec()), input());
        assert_eq!(
            messages.next().await.unwrap().unwrap_err().code(),
            tonic::Code::InvalidArgument
        );
        let mut messages = Messages::new(body(vec![b' '; TEXT_BYTES_MAX + 1]), input());
        assert_eq!(messages.only().await.unwrap_err().code(), tonic::Code::ResourceExhausted);
        assert!(Messages::new(body(Vec::new()), input()).only().await.unwrap().is_empty());
    }
}
