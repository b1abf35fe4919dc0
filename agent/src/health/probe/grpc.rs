//! gRPC health check, using the `grpc.health.v1` protocol.

use std::io;
use std::net::SocketAddr;

use http::Uri;
use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use tonic_health::ServingStatus;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use super::interim_responses::{InterimResponses, Limited};
use crate::external_clients::http2_executor::Tasks;
use crate::external_clients::tls::Encryption;
use crate::health::connect::{
    Connection, ProbeResult, Target, authority, connect_with_optional_tls,
};
use crate::scripts::program::first_line;

/// Maximum size in bytes of the response, which contains only a status code.
const MAX_RESPONSE_LEN: usize = 1 << 10;

/// Maximum total size in bytes of the response headers.
const MAX_HEADER_LIST_LEN: u32 = 16 << 10;

/// The server and service of a gRPC health check.
#[derive(Clone, Debug)]
pub(in crate::health) struct GrpcProbe {
    /// Host name for the request's authority. `None` uses the server's address.
    pub(super) host: Option<String>,
    /// The gRPC service to check. An empty name checks the whole server.
    pub(super) service: String,
}

impl GrpcProbe {
    pub(super) fn describe(&self, target: SocketAddr) -> String {
        if self.service.is_empty() {
            format!("gRPC health of {target}")
        } else {
            format!("gRPC health of {} at {target}", self.service)
        }
    }

    pub(super) async fn run(
        &self,
        target: &Target,
        encryption: Option<&Encryption>,
    ) -> ProbeResult {
        let scheme = if encryption.is_some() { "https" } else { "http" };
        let authority = authority(self.host.as_deref(), target.address);
        let origin: Uri = match format!("{scheme}://{authority}/").parse() {
            Ok(origin) => origin,
            Err(error) => {
                return ProbeResult::NotRun(format!("cannot build the gRPC request: {error}"));
            }
        };
        let connection = match connect_with_optional_tls(target, encryption).await {
            Ok(connection) => connection,
            Err(result) => return result,
        };
        let failed = |reason: &str| {
            ProbeResult::Failed(format!("{}: {reason}", self.describe(target.address)))
        };
        // The HTTP/2 tasks end with this call, regardless of the peer.
        let tasks = Tasks::default();
        let interim = InterimResponses::default();
        let channel = match http2_channel(interim.limit_http2(connection), origin, &tasks).await {
            Ok(channel) => channel,
            Err(error) => return failed(&lvsmesh_core::error_chain::chain(&error)),
        };
        let mut client = HealthClient::new(channel).max_decoding_message_size(MAX_RESPONSE_LEN);
        let request = HealthCheckRequest { service: self.service.clone() };
        let response = client.check(request).await;
        if let Some(fault) = interim.fault() {
            return failed(&fault);
        }
        match response.map(|response| response.into_inner().status()) {
            Ok(status) if status as i32 == ServingStatus::Serving as i32 => ProbeResult::Healthy,
            Ok(status) => failed(status.as_str_name()),
            Err(status) => failed(&describe_status(&status)),
        }
    }
}

fn describe_status(status: &Status) -> String {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others have words of their own")]
    match status.code() {
        Code::Unimplemented => "the server does not implement grpc.health.v1.Health".to_owned(),
        Code::NotFound => "the server does not know this service".to_owned(),
        code => format!("{code:?}: {}", first_line(status.message().as_bytes())),
    }
}

/// Builds an HTTP/2 channel over an established connection.
async fn http2_channel(
    connection: Limited<Box<dyn Connection>>,
    origin: Uri,
    tasks: &Tasks,
) -> Result<Channel, tonic::transport::Error> {
    let mut connection = Some(connection);
    let connector = tower::service_fn(move |_: Uri| {
        let connection = connection.take().map(TokioIo::new);
        async { connection.ok_or_else(|| io::Error::other("the connection was closed")) }
    });
    // With `https`, tonic would perform its own TLS handshake.
    Endpoint::from_static("http://real-server")
        .origin(origin)
        .http2_max_header_list_size(MAX_HEADER_LIST_LEN)
        .executor(tasks.executor())
        .connect_with_connector(connector)
        .await
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::Arc;
    use std::time::Duration;

    use lvsmesh_core::model::{Check, CheckKind};
    use proptest::prelude::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio_stream::wrappers::TcpListenerStream;

    use super::*;
    use crate::health::probe::{Probe, ProbeKind};

    async fn probe(address: SocketAddr, service: Option<&str>, timeout: Duration) -> ProbeResult {
        let service = service.map(ToOwned::to_owned);
        let check = Check { service, ..Check::new(CheckKind::Grpc) };
        Probe {
            kind: ProbeKind::from_check(&check, &Arc::default()),
            target: address.into(),
            timeout,
        }
        .run()
        .await
    }

    async fn listen() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    #[tokio::test]
    async fn only_serving_status_passes() {
        let (reporter, service) = tonic_health::server::health_reporter();
        reporter.set_service_status("shop.v1.Orders", ServingStatus::NotServing).await;
        let (listener, address) = listen().await;
        let server = tonic::transport::Server::builder().add_service(service);
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));

        let failure = |service: &str, fault: &str| {
            ProbeResult::Failed(format!("gRPC health of {service} at {address}: {fault}"))
        };
        let long = Duration::from_secs(20);
        assert_eq!(probe(address, None, long).await, ProbeResult::Healthy);
        let result = probe(address, Some("shop.v1.Orders"), long).await;
        assert_eq!(result, failure("shop.v1.Orders", "NOT_SERVING"));
        let result = probe(address, Some("shop.v1.Else"), long).await;
        assert_eq!(result, failure("shop.v1.Else", "the server does not know this service"));
    }

    /// An empty SETTINGS frame and a SETTINGS acknowledgement (RFC 9113 §6.5).
    const SERVER_PREFACE: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 4, 1, 0, 0, 0, 0];

    #[tokio::test]
    async fn probe_fails_in_time_and_disconnects_when_server_misbehaves() {
        // PING, and a DATA frame for a call that has no headers.
        let ping: Vec<u8> = [&[0, 0, 8, 6, 0, 0, 0, 0, 0][..], &[7; 8]].concat();
        let data = [&[0, 0, 5, 0, 1, 0, 0, 0, 1][..], &[0; 5]].concat();
        #[rustfmt::skip]
        let cases = [
            ("it says nothing",             vec![],                                     true),
            ("it closes at once",           vec![],                                     false),
            ("it speaks HTTP/1",            b"HTTP/1.1 400 Bad Request\r\n\r\n".to_vec(), false),
            ("it greets and is silent",     SERVER_PREFACE.to_vec(),                             true),
            ("it greets and closes",        SERVER_PREFACE.to_vec(),                             false),
            ("an answer without headers",   [SERVER_PREFACE, &data].concat(),                    true),
            ("pings without end",           [SERVER_PREFACE, &ping.repeat(100_000)].concat(),    true),
        ];
        for (case, response, keep_open) in cases {
            let (listener, address) = listen().await;
            let server_task = tokio::spawn(async move {
                let (mut connection, _) = listener.accept().await.unwrap();
                let _written = connection.write_all(&response).await;
                if keep_open {
                    // Returns when the client closes the connection.
                    let _read = connection.read_to_end(&mut Vec::new()).await;
                }
            });
            let result = probe(address, None, Duration::from_millis(300)).await;
            assert_matches!(result, ProbeResult::Failed(_), "{case}: {result:?}");
            let server_task = tokio::time::timeout(Duration::from_secs(20), server_task).await;
            server_task
                .unwrap_or_else(|_| panic!("{case}: the connection is still there"))
                .unwrap();
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

        #[test]
        fn random_http2_frames_never_pass(
            frames in proptest::collection::vec((0_u8..10, any::<u8>(), 0_u8..3, proptest::collection::vec(any::<u8>(), 0..40)), 0..6),
        ) {
            let mut response = SERVER_PREFACE.to_vec();
            for (kind, flags, stream, payload) in frames {
                let length = u8::try_from(payload.len()).unwrap();
                response.extend([0, 0, length, kind, flags, 0, 0, 0, stream]);
                response.extend(payload);
            }
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let result = runtime.block_on(async {
                let (listener, address) = listen().await;
                tokio::spawn(async move {
                    let (mut connection, _) = listener.accept().await.unwrap();
                    let _written = connection.write_all(&response).await;
                });
                probe(address, None, Duration::from_secs(20)).await
            });
            prop_assert!(matches!(result, ProbeResult::Failed(_)), "{:?}", result);
        }
    }
}
