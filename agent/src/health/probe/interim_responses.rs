//! Fails a probe whose server keeps sending interim (1xx) responses. hyper would skip them until the probe's timeout,
//! at the speed of the network, and delay the other checks meanwhile.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use http::Request;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const MAX_INTERIM_RESPONSES: usize = 100;

/// An HTTP/2 frame starts with three bytes of payload length, its type, and five more bytes (RFC 9113 §4.1).
const FRAME_HEADER_LEN: usize = 9;
const HEADERS_FRAME: u8 = 1;

/// The HEADERS frames of an HTTP/2 response that are not interim: its head and its trailers.
const FINAL_HEADERS_FRAMES: usize = 2;

/// Counts the interim responses of one probe. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct InterimResponses(Arc<AtomicUsize>);

impl InterimResponses {
    /// Returns an HTTP/1 connection whose reads fail once `request` has received too many.
    pub(super) fn limit_http1<C, B>(&self, connection: C, request: &mut Request<B>) -> Limited<C> {
        let responses = self.clone();
        hyper::ext::on_informational(request, move |_| responses.count_one());
        Limited { connection, responses: self.clone(), frames: None }
    }

    /// Returns an HTTP/2 connection whose reads fail after too many. hyper does not report them for HTTP/2.
    pub(super) fn limit_http2<C>(&self, connection: C) -> Limited<C> {
        Limited { connection, responses: self.clone(), frames: Some(FrameScanner::default()) }
    }

    /// Returns the reason for the probe's failure if there were too many.
    pub(super) fn fault(&self) -> Option<String> {
        let is_exceeded = self.0.load(Ordering::Relaxed) > MAX_INTERIM_RESPONSES;
        is_exceeded.then(|| format!("more than {MAX_INTERIM_RESPONSES} interim responses"))
    }

    fn count_one(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// Follows the frame boundaries in the bytes from an HTTP/2 server.
#[derive(Default)]
struct FrameScanner {
    /// The received part of the next frame's header.
    header: Vec<u8>,
    unread_payload_len: usize,
    headers_frames: usize,
}

impl FrameScanner {
    fn scan(&mut self, mut bytes: &[u8], responses: &InterimResponses) {
        loop {
            let skipped = self.unread_payload_len.min(bytes.len());
            self.unread_payload_len -= skipped;
            let Some((byte, rest)) = bytes[skipped..].split_first() else { return };
            bytes = rest;
            self.header.push(*byte);
            if self.header.len() < FRAME_HEADER_LEN {
                continue;
            }
            self.unread_payload_len =
                self.header[..3].iter().fold(0, |len, byte| (len << 8) | usize::from(*byte));
            if self.header[3] == HEADERS_FRAME {
                self.headers_frames += 1;
                if self.headers_frames > FINAL_HEADERS_FRAMES {
                    responses.count_one();
                }
            }
            self.header.clear();
        }
    }
}

/// A connection whose reads fail after too many interim responses.
pub(super) struct Limited<C> {
    connection: C,
    responses: InterimResponses,
    /// `None` for HTTP/1.
    frames: Option<FrameScanner>,
}

impl<C: AsyncRead + Unpin> AsyncRead for Limited<C> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { connection, responses, frames } = self.get_mut();
        if let Some(fault) = responses.fault() {
            return Poll::Ready(Err(io::Error::other(fault)));
        }
        let old_len = buffer.filled().len();
        ready!(Pin::new(connection).poll_read(context, buffer))?;
        if let Some(frames) = frames {
            frames.scan(&buffer.filled()[old_len..], responses);
        }
        Poll::Ready(Ok(()))
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for Limited<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use lvsmesh_core::model::{Check, CheckKind, HttpCheck};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;
    use crate::health::connect::ProbeResult;
    use crate::health::probe::{Probe, ProbeKind};

    /// HEADERS frames of stream 1 with `:status: 100`, and with `:status: 200` and the end of the stream.
    const HTTP2_INTERIM: &[u8] = b"\0\0\x05\x01\x04\0\0\0\x01\x08\x03100";
    const HTTP2_FINAL: &[u8] = b"\0\0\x01\x01\x05\0\0\0\x01\x88";
    const HTTP2_SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";

    /// Probes a server that sends `count` interim responses before its answer.
    async fn probe(kind: CheckKind, http2: bool, count: usize) -> ProbeResult {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async move {
            let (mut connection, _) = listener.accept().await?;
            let [interim, answer]: [&[u8]; 2] = match http2 {
                true => [HTTP2_INTERIM, HTTP2_FINAL],
                false => [b"HTTP/1.1 100 Continue\r\n\r\n", b"HTTP/1.1 204 No Content\r\n\r\n"],
            };
            if http2 {
                connection.write_all(HTTP2_SETTINGS).await?;
                connection.read_exact(&mut [0; b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".len()]).await?;
                let mut frames = FrameScanner::default();
                while frames.headers_frames == 0 {
                    frames.scan(&[connection.read_u8().await?], &InterimResponses::default());
                }
            }
            for _ in 0..count {
                connection.write_all(interim).await?;
            }
            connection.write_all(answer).await?;
            connection.read_to_end(&mut Vec::new()).await
        });
        let check =
            Check { page: Some(HttpCheck { http2, ..HttpCheck::default() }), ..Check::new(kind) };
        let kind = ProbeKind::from_check(&check, &Arc::default());
        let result =
            Probe { kind, target: address.into(), timeout: Duration::from_secs(20) }.run().await;
        server.abort();
        result
    }

    #[tokio::test]
    async fn server_may_send_a_hundred() {
        for http2 in [false, true] {
            assert_eq!(probe(CheckKind::Http, http2, 100).await, ProbeResult::Healthy, "{http2}");
        }
    }

    #[tokio::test]
    async fn probe_ends_without_waiting_for_its_timeout_if_there_are_more() {
        let cases = [
            (CheckKind::Http, false, 101),
            (CheckKind::Http, false, usize::MAX),
            (CheckKind::Http, true, usize::MAX),
            (CheckKind::Grpc, true, usize::MAX),
        ];
        for (kind, http2, count) in cases {
            let result = probe(kind, http2, count).await;
            let ProbeResult::Failed(fault) = &result else { panic!("{kind:?}: {result:?}") };
            assert!(fault.ends_with(": more than 100 interim responses"), "{fault}");
        }
    }

    #[test]
    fn frames_are_found_however_the_bytes_are_split() {
        let data = [b"\0\x01\x18\0\0\0\0\0\x01", &HTTP2_INTERIM.repeat(20)[..]].concat();
        let bytes = [HTTP2_SETTINGS, HTTP2_INTERIM, &data, HTTP2_FINAL].concat();
        for chunk_len in 1..=bytes.len() {
            let mut frames = FrameScanner::default();
            bytes
                .chunks(chunk_len)
                .for_each(|chunk| frames.scan(chunk, &InterimResponses::default()));
            assert_eq!(frames.headers_frames, 2, "{chunk_len}");
        }
    }
}
