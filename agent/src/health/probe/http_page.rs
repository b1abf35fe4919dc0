//! Receives the page of an HTTP check that does not compare it. A client notices a page that breaks off, although its
//! status is fine.

use std::error::Error as _;
use std::io;

use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};

/// Number of bytes after which a page counts as delivered.
const MAX_PAGE_LEN: u64 = 64 << 10;

/// Reads and discards `body` up to its end, its declared length or [`MAX_PAGE_LEN`]. The caller applies the timeout.
///
/// # Errors
///
/// With the probe's fault, if the server resets the connection or the HTTP/2 stream before that.
pub(super) async fn discard(mut body: Incoming, is_http2: bool) -> Result<(), String> {
    let expected = body.size_hint().exact().map_or(MAX_PAGE_LEN, |it| it.min(MAX_PAGE_LEN));
    let mut received = 0;
    while received < expected {
        match body.frame().await {
            Some(Ok(frame)) => received += frame.data_ref().map_or(0, |data| data.len() as u64),
            Some(Err(error)) if is_http2 || is_connection_reset(&error) => {
                return Err(format!("was reset after {received} bytes of the page"));
            }
            // Status scripts often declare a wrong length, and then close the connection in the ordinary way.
            Some(Err(_)) | None => break,
        }
    }
    Ok(())
}

fn is_connection_reset(error: &hyper::Error) -> bool {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    cause.is_some_and(|cause| cause.kind() == io::ErrorKind::ConnectionReset)
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::net::SocketAddr;
    use std::sync::Arc;
    use std::time::Duration;

    use axum::Router;
    use axum::body::{Body, Bytes};
    use axum::routing::get;
    use futures_util::{StreamExt as _, stream};
    use http::Response;
    use lvsmesh_core::model::{Check, CheckKind, HttpCheck};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio::time::sleep;

    use super::*;
    use crate::health::connect::ProbeResult;
    use crate::health::probe::{Probe, ProbeKind};

    /// What a server does after it has sent the first bytes of the page.
    #[derive(Clone, Copy, Debug)]
    enum Ending {
        Close,
        Stall,
        Reset,
    }

    /// The declared length, the number of bytes sent, what follows, and the expected fault.
    type Case = (Option<usize>, usize, Ending, Option<&'static str>);

    const RESET: Option<&str> = Some("was reset after 4 bytes of the page");
    const LATE: Option<&str> = Some("did not send its 99999 bytes in time");

    #[rustfmt::skip]
    const CASES: [Case; 9] = [
        (Some(4),      4,      Ending::Stall, None),
        (Some(4),      4,      Ending::Reset, None),
        (Some(99_999), 4,      Ending::Stall, LATE),
        (Some(99_999), 4,      Ending::Reset, RESET),
        (Some(99_999), 65_535, Ending::Stall, LATE),
        (Some(99_999), 65_536, Ending::Stall, None),
        (None,         4,      Ending::Close, None),
        (None,         4,      Ending::Stall, None),
        (None,         4,      Ending::Reset, RESET),
    ];

    /// Lets the client read what has been sent, because a reset may discard it.
    const RESET_DELAY: Duration = Duration::from_millis(300);

    async fn serve_http1(listener: TcpListener, (declared, sent, ending, _): Case) {
        let (mut connection, _) = listener.accept().await.unwrap();
        connection.read_buf(&mut Vec::with_capacity(1024)).await.unwrap();
        let length = declared.map_or_default(|it| format!("Content-Length: {it}\r\n"));
        let response = format!("HTTP/1.1 200 OK\r\n{length}\r\n{}", "x".repeat(sent));
        connection.write_all(response.as_bytes()).await.unwrap();
        match ending {
            Ending::Close => {}
            Ending::Stall => pending().await,
            Ending::Reset => {
                sleep(RESET_DELAY).await;
                socket2::SockRef::from(&connection).set_linger(Some(Duration::ZERO)).unwrap();
            }
        }
    }

    async fn serve_http2(listener: TcpListener, (declared, sent, ending, _): Case) {
        let end = move || async move {
            match ending {
                Ending::Close => Ok(Bytes::new()),
                Ending::Stall => pending().await,
                Ending::Reset => {
                    sleep(RESET_DELAY).await;
                    Err(io::Error::other("the application has crashed"))
                }
            }
        };
        let page = move || async move {
            let start = stream::iter([Ok(Bytes::from(vec![b'x'; sent]))]);
            let mut response = Response::new(Body::from_stream(start.chain(stream::once(end()))));
            if let Some(length) = declared {
                response.headers_mut().insert(http::header::CONTENT_LENGTH, length.into());
            }
            response
        };
        axum::serve(listener, Router::new().route("/", get(page))).await.unwrap();
    }

    async fn probe(address: SocketAddr, http2: bool) -> ProbeResult {
        let page = Some(HttpCheck { http2, ..HttpCheck::default() });
        let check = Check { page, ..Check::new(CheckKind::Http) };
        let kind = ProbeKind::from_check(&check, &Arc::default());
        Probe { kind, target: address.into(), timeout: Duration::from_secs(3) }.run().await
    }

    async fn assert_case(case: Case, http2: bool) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = match http2 {
            true => tokio::spawn(serve_http2(listener, case)),
            false => tokio::spawn(serve_http1(listener, case)),
        };
        let (.., fault) = case;
        let expected = fault.map_or(ProbeResult::Healthy, |fault| {
            ProbeResult::Failed(format!("http://{address}/ {fault}"))
        });
        assert_eq!(probe(address, http2).await, expected, "{case:?}, HTTP/2: {http2}");
        server.abort();
    }

    #[tokio::test]
    async fn page_fails_on_a_reset_or_a_stall_within_its_first_64_kib() {
        let cases = CASES.into_iter().flat_map(|it| [false, true].map(|http2| (it, http2)));
        stream::iter(cases).for_each_concurrent(None, |(it, http2)| assert_case(it, http2)).await;
    }

    #[tokio::test]
    async fn short_page_passes_if_the_server_closes_the_connection() {
        assert_case((Some(99_999), 4, Ending::Close, None), false).await;
    }
}
