//! Replaces the `:authority` of the requests that arrive on a Unix socket.
//!
//! Many gRPC clients, among them device plugins written in Go, send the socket's path there. Go's
//! servers accept that. The `h2` crate resets the stream, and has no setting to allow it.

use std::{
    io::{self, Cursor},
    pin::Pin,
    task::{Context, Poll},
};

use futures::stream;
use loona_hpack::{Decoder, Encoder};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, BufReader, ReadBuf},
    net::{
        UnixStream,
        unix::{OwnedReadHalf, OwnedWriteHalf},
    },
};
use tokio_util::io::StreamReader;
use tonic::transport::server::Connected;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The defaults of HTTP/2, which the server does not raise.
const FRAME_BYTES_MAX: usize = 16_384;
const TABLE_BYTES_MAX: usize = 4096;
const HEADERS: u8 = 0x1;
const CONTINUATION: u8 = 0x9;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;

/// A client's connection, in whose requests the authority is `localhost`.
pub(super) struct LocalConnection {
    reader: Pin<Box<dyn AsyncRead + Send>>,
    writer: OwnedWriteHalf,
}

impl LocalConnection {
    pub(super) fn new(socket: UnixStream) -> LocalConnection {
        let (reader, writer) = socket.into_split();
        let mut decoder = Decoder::new();
        decoder.set_max_allowed_table_size(TABLE_BYTES_MAX);
        let reader = BufReader::new(reader);
        let rewriter = Rewriter { reader, has_begun: false, decoder, encoder: Encoder::new() };
        let pieces =
            stream::try_unfold(rewriter, async |mut rewriter| match rewriter.next().await {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
                piece => piece.map(|piece| Some((Cursor::new(piece), rewriter))),
            });
        LocalConnection { reader: Box::pin(StreamReader::new(pieces)), writer }
    }
}

struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Vec<u8>,
}

impl Frame {
    async fn read(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Frame> {
        let [high, middle, low, kind] = reader.read_u32().await?.to_be_bytes();
        let length = usize::from(u16::from_be_bytes([middle, low]));
        if high != 0 || length > FRAME_BYTES_MAX {
            return Err(invalid("a frame is too large"));
        }
        let flags = reader.read_u8().await?;
        let stream = reader.read_u32().await?;
        let mut payload = vec![0; length];
        reader.read_exact(&mut payload).await?;
        Ok(Frame { kind, flags, stream, payload })
    }

    fn encode(&self) -> io::Result<Vec<u8>> {
        let length = u16::try_from(self.payload.len()).map_err(io::Error::other)?;
        let [middle, low] = length.to_be_bytes();
        let head = [0, middle, low, self.kind, self.flags];
        Ok([&head[..], &self.stream.to_be_bytes(), &self.payload].concat())
    }

    /// Returns the payload of a HEADERS frame without its padding and priority.
    fn header_block(&self) -> Option<&[u8]> {
        let mut block = &self.payload[..];
        if self.flags & PADDED != 0 {
            let (padding, rest) = block.split_first()?;
            block = &rest[..rest.len().checked_sub(usize::from(*padding))?];
        }
        if self.flags & PRIORITY == 0 { Some(block) } else { block.get(PRIORITY_BYTES..) }
    }
}

/// Headers may refer to earlier ones of the connection, so all are decoded and encoded again.
struct Rewriter {
    reader: BufReader<OwnedReadHalf>,
    has_begun: bool,
    decoder: Decoder<'static>,
    encoder: Encoder<'static>,
}

impl Rewriter {
    /// Returns the next bytes for the server.
    async fn next(&mut self) -> io::Result<Vec<u8>> {
        if !std::mem::replace(&mut self.has_begun, true) {
            let mut preface = vec![0; PREFACE.len()];
            self.reader.read_exact(&mut preface).await?;
            return Ok(preface);
        }
        let frame = Frame::read(&mut self.reader).await?;
        if frame.kind != HEADERS {
            return frame.encode();
        }
        let block = self.whole_block(&frame).await?;
        let flags = frame.flags & END_STREAM | END_HEADERS;
        Frame { flags, payload: self.rewrite(&block)?, ..frame }.encode()
    }

    async fn whole_block(&mut self, first: &Frame) -> io::Result<Vec<u8>> {
        let mut block = first.header_block().ok_or_else(|| invalid("a frame is cut"))?.to_vec();
        let mut flags = first.flags;
        while flags & END_HEADERS == 0 {
            let next = Frame::read(&mut self.reader).await?;
            if next.kind != CONTINUATION || next.stream != first.stream {
                return Err(invalid("headers are not continued"));
            }
            flags = next.flags;
            block.extend(next.payload);
            if block.len() > FRAME_BYTES_MAX {
                return Err(invalid("headers are too large"));
            }
        }
        Ok(block)
    }

    fn rewrite(&mut self, block: &[u8]) -> io::Result<Vec<u8>> {
        let mut rewritten = Vec::new();
        let decoded = self.decoder.decode_with_cb(block, |name, value| {
            let value = if *name == *b":authority" { b"localhost" } else { &*value };
            if rewritten.len() <= FRAME_BYTES_MAX {
                rewritten.extend(self.encoder.encode([(&*name, value)]));
            }
        });
        decoded.map_err(io::Error::other)?;
        if rewritten.len() > FRAME_BYTES_MAX {
            return Err(invalid("headers are too large"));
        }
        Ok(rewritten)
    }
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

impl Connected for LocalConnection {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl AsyncRead for LocalConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.reader.as_mut().poll_read(context, buffer)
    }
}

impl AsyncWrite for LocalConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.writer).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use tokio::io::AsyncWriteExt;
    use tonic::{service::Routes, transport::Server};

    use super::*;

    const RESET: u8 = 0x3;
    const SETTINGS: u8 = 0x4;

    #[tokio::test]
    async fn requests_with_a_path_as_their_authority_are_answered() {
        let (mut client, socket) = UnixStream::pair().unwrap();
        let incoming = stream::iter([io::Result::Ok(LocalConnection::new(socket))]);
        let router = Server::builder().add_routes(Routes::default());
        let server = router.serve_with_incoming(incoming.chain(stream::pending()));
        let headers = [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", "/v1beta1.Registration/Register"),
            (":authority", "/var/lib/kubelet/device-plugins/kubelet.sock"),
            ("grpc-timeout", "5S"),
        ];
        let mut encoder = Encoder::new();
        let mut block =
            || encoder.encode(headers.map(|(name, value)| (name.as_bytes(), value.as_bytes())));
        let whole = block();
        let split = block();
        let padded_start = [&[2, 0, 0, 0, 0, 16], &split[..10], &[0, 0]].concat();
        let frames = [
            (SETTINGS, 0, 0, Vec::new()),
            (HEADERS, END_HEADERS | END_STREAM, 1, whole),
            (HEADERS, PADDED | PRIORITY | END_STREAM, 3, padded_start),
            (CONTINUATION, END_HEADERS, 3, split[10..].to_vec()),
        ];
        let answers = async {
            client.write_all(PREFACE).await.unwrap();
            for (kind, flags, stream, payload) in frames {
                let frame = Frame { kind, flags, stream, payload };
                client.write_all(&frame.encode().unwrap()).await.unwrap();
            }
            let mut answers = Vec::new();
            while answers.len() < 2 {
                let frame = Frame::read(&mut client).await.unwrap();
                if [HEADERS, RESET].contains(&frame.kind) {
                    answers.push((frame.stream, frame.kind));
                }
            }
            answers.sort_unstable();
            answers
        };
        tokio::select! { biased;
            answers = answers => assert_eq!(answers, [(1, HEADERS), (3, HEADERS)]),
            ended = server => panic!("{ended:?}"),
        }
    }
}
