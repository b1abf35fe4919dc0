//! Asks a gRPC server for its health, as `grpc.health.v1` has it.

use std::io;
use std::net::SocketAddr;

use http::Uri;
use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use tonic_health::ServingStatus;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::external_clients::http2_executor::Tasks;
use crate::external_clients::tls::Encryption;
use crate::health::connect::{Connection, ProbeResult, Target, authority, open};
use crate::scripts::program::first_line;

/// Bytes of an answer, which has one number in it.
const ANSWER: usize = 1 << 10;

/// Bytes of all its headers.
const HEADERS: u32 = 16 << 10;

/// The server and service of a gRPC health check.
#[derive(Clone, Debug)]
pub(in crate::health) struct GrpcProbe {
    /// `None`: its address.
    pub(super) host: Option<String>,
    /// Empty: the whole server.
    pub(super) service: String,
}

impl GrpcProbe {
    pub(super) fn what(&self, target: SocketAddr) -> String {
        if self.service.is_empty() {
            format!("gRPC health of {target}")
        } else {
            format!("gRPC health of {} at {target}", self.service)
        }
    }

    pub(super) async fn ask(
        &self,
        target: &Target,
        encryption: Option<&Encryption>,
    ) -> ProbeResult {
        let connection = match open(target, encryption).await {
            Ok(connection) => connection,
            Err(found) => return found,
        };
        let target = target.at;
        let failed = |reason: &str| ProbeResult::Failed(format!("{}: {reason}", self.what(target)));
        let scheme = if encryption.is_some() { "https" } else { "http" };
        let authority = authority(self.host.as_deref(), target);
        let origin: Uri = match format!("{scheme}://{authority}/").parse() {
            Ok(origin) => origin,
            Err(error) => return failed(&error.to_string()),
        };
        // They end with this call, whatever the other end does.
        let tasks = Tasks::default();
        let channel = match channel(connection, origin, &tasks).await {
            Ok(channel) => channel,
            Err(error) => return failed(&lvsmesh_kernel::chain(&error)),
        };
        let mut client = HealthClient::new(channel).max_decoding_message_size(ANSWER);
        let request = HealthCheckRequest { service: self.service.clone() };
        match client.check(request).await.map(|answer| answer.into_inner().status()) {
            Ok(status) if status as i32 == ServingStatus::Serving as i32 => ProbeResult::Well,
            Ok(status) => failed(status.as_str_name()),
            Err(status) => failed(&reason(&status)),
        }
    }
}

fn reason(status: &Status) -> String {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others have words of their own")]
    match status.code() {
        Code::Unimplemented => "the server does not implement grpc.health.v1.Health".to_owned(),
        Code::NotFound => "the server does not know this service".to_owned(),
        code => format!("{code:?}: {}", first_line(status.message().as_bytes())),
    }
}

/// HTTP/2 over a connection that is there.
async fn channel(
    connection: Box<dyn Connection>,
    origin: Uri,
    tasks: &Tasks,
) -> Result<Channel, tonic::transport::Error> {
    let mut connection = Some(connection);
    let connector = tower::service_fn(move |_: Uri| {
        let connection = connection.take().map(TokioIo::new);
        async { connection.ok_or_else(|| io::Error::other("the connection was closed")) }
    });
    // An `https` here would have tonic make a handshake of its own.
    Endpoint::from_static("http://real-server")
        .origin(origin)
        .http2_max_header_list_size(HEADERS)
        .executor(tasks.executor())
        .connect_with_connector(connector)
        .await
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use lvsmesh_core::model::{Check, CheckKind};
    use proptest::prelude::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio_stream::wrappers::TcpListenerStream;

    use super::*;
    use crate::health::probe::{Probe, ProbeKind};

    async fn probe(at: SocketAddr, service: Option<&str>, patience: Duration) -> ProbeResult {
        let service = service.map(ToOwned::to_owned);
        let check = Check { service, ..Check::new(CheckKind::Grpc) };
        Probe { how: ProbeKind::of(&check, &Arc::default()), target: at.into(), patience }
            .run()
            .await
    }

    async fn listen() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        (listener, at)
    }

    #[tokio::test]
    async fn a_server_is_well_if_it_says_that_it_serves() {
        let (reporter, service) = tonic_health::server::health_reporter();
        reporter.set_service_status("shop.v1.Orders", ServingStatus::NotServing).await;
        let (listener, at) = listen().await;
        let server = tonic::transport::Server::builder().add_service(service);
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));

        let of = |service: &str, fault: &str| {
            ProbeResult::Failed(format!("gRPC health of {service} at {at}: {fault}"))
        };
        let long = Duration::from_secs(20);
        assert_eq!(probe(at, None, long).await, ProbeResult::Well);
        let found = probe(at, Some("shop.v1.Orders"), long).await;
        assert_eq!(found, of("shop.v1.Orders", "NOT_SERVING"));
        let found = probe(at, Some("shop.v1.Else"), long).await;
        assert_eq!(found, of("shop.v1.Else", "the server does not know this service"));
    }

    /// SETTINGS without any, and their acknowledgement (RFC 9113 §6.5).
    const HELLO: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 4, 1, 0, 0, 0, 0];

    #[tokio::test]
    async fn a_server_that_lies_or_never_ends_is_down_in_time_and_leaves_nothing_behind() {
        // PING, and a DATA frame for a call that has no headers.
        let ping: Vec<u8> = [&[0, 0, 8, 6, 0, 0, 0, 0, 0][..], &[7; 8]].concat();
        let data = [&[0, 0, 5, 0, 1, 0, 0, 0, 1][..], &[0; 5]].concat();
        #[rustfmt::skip]
        let cases = [
            ("it says nothing",             vec![],                                     true),
            ("it closes at once",           vec![],                                     false),
            ("it speaks HTTP/1",            b"HTTP/1.1 400 Bad Request\r\n\r\n".to_vec(), false),
            ("it greets and is silent",     HELLO.to_vec(),                             true),
            ("it greets and closes",        HELLO.to_vec(),                             false),
            ("an answer without headers",   [HELLO, &data].concat(),                    true),
            ("pings without end",           [HELLO, &ping.repeat(100_000)].concat(),    true),
        ];
        for (why, answer, keeps) in cases {
            let (listener, at) = listen().await;
            let ended = tokio::spawn(async move {
                let (mut connection, _) = listener.accept().await.unwrap();
                let _written = connection.write_all(&answer).await;
                if keeps {
                    // Ends when the other end has closed.
                    let _read = connection.read_to_end(&mut Vec::new()).await;
                }
            });
            let found = probe(at, None, Duration::from_millis(300)).await;
            assert!(matches!(found, ProbeResult::Failed(_)), "{why}: {found:?}");
            let ended = tokio::time::timeout(Duration::from_secs(20), ended).await;
            ended.unwrap_or_else(|_| panic!("{why}: the connection is still there")).unwrap();
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

        /// Frames that nobody has asked for are no answer.
        #[test]
        fn a_server_is_not_well_by_chance(
            frames in proptest::collection::vec((0_u8..10, any::<u8>(), 0_u8..3, proptest::collection::vec(any::<u8>(), 0..40)), 0..6),
        ) {
            let mut answer = HELLO.to_vec();
            for (kind, flags, stream, payload) in frames {
                let length = u8::try_from(payload.len()).unwrap();
                answer.extend([0, 0, length, kind, flags, 0, 0, 0, stream]);
                answer.extend(payload);
            }
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let found = runtime.block_on(async {
                let (listener, at) = listen().await;
                tokio::spawn(async move {
                    let (mut connection, _) = listener.accept().await.unwrap();
                    let _written = connection.write_all(&answer).await;
                });
                probe(at, None, Duration::from_secs(20)).await
            });
            prop_assert!(matches!(found, ProbeResult::Failed(_)), "{:?}", found);
        }
    }
}
