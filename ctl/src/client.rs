//! gRPC client for the agents' `Control` service, with timeouts and failover between endpoints.

mod mutation;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lvsmesh_core::version::LEVEL;
use lvsmesh_proto::v1::control_client::ControlClient;
use lvsmesh_proto::{v1, version};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status, Streaming};

use crate::config::{Authentication, Config, is_local_socket};
use crate::error::{
    Exit, Failure, format_error_chain, is_inactive_member_error, is_no_quorum_error,
    tls_error_message,
};
use crate::telemetry;
use crate::tls::{self, Certificates};

pub(crate) use mutation::Retry;

/// Timeout for the connection handshakes, after which the next endpoint is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A watch detects a dead agent after this interval plus [`KEEPALIVE_TIMEOUT`].
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum response size in bytes. A table of 100,000 real servers with counters takes about 15 MiB.
const MAX_RESPONSE_LEN: usize = 64 << 20;

/// Why a call to one endpoint has failed.
enum EndpointError {
    /// The agent has not received the call.
    Unreachable(Failure),
    Failed(Status),
}

/// Client that sends each call to the first available agent.
#[derive(Debug)]
pub(crate) struct Client {
    endpoints: Vec<String>,
    tls: Option<Certificates>,
    timeout: Duration,
    is_watching: bool,
    /// Index of the endpoint to try first. Only a watch and [`Self::call_fresh`] change it.
    current_endpoint: AtomicUsize,
}

impl Client {
    /// Loads the certificates. Does not connect.
    pub(crate) fn new(config: Config, timeout: Duration) -> Result<Self, Failure> {
        let tls = match config.authentication {
            Authentication::Insecure | Authentication::Local => None,
            Authentication::Tls { ca, cert, key } => Some(Certificates::read(&ca, &cert, &key)?),
        };
        Ok(Self {
            endpoints: config.endpoints,
            tls,
            timeout,
            is_watching: false,
            current_endpoint: AtomicUsize::new(0),
        })
    }

    /// Returns a client for a command that runs until it is interrupted. It pings the agent, because a dead machine
    /// closes no connection, and stays with the endpoint that it reached last. Other commands give a busy agent the
    /// whole `--timeout`.
    pub(crate) fn watching(self) -> Self {
        Self { is_watching: true, ..self }
    }

    pub(crate) const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns a client for the same endpoints with different certificates.
    pub(crate) fn with_certificates(self, certificates: Certificates) -> Self {
        Self { tls: Some(certificates), ..self }
    }

    /// Sends a request that changes nothing to each endpoint in turn, until an agent responds.
    pub(crate) async fn call<Q: Clone, A>(
        &self,
        request: Q,
        rpc: impl AsyncFn(&mut ControlClient<Channel>, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, Failure> {
        self.call_fresh(request, rpc, |_| false).await
    }

    /// Like [`Self::call`], but returns a stale response only if no endpoint has a better one. Later calls start with
    /// the endpoint that had it.
    pub(crate) async fn call_fresh<Q: Clone, A>(
        &self,
        request: Q,
        rpc: impl AsyncFn(&mut ControlClient<Channel>, Request<Q>) -> Result<Response<A>, Status>,
        is_stale: impl Fn(&A) -> bool,
    ) -> Result<A, Failure> {
        let mut stale_response = None;
        let mut errors = EndpointErrors::default();
        for (index, endpoint) in self.endpoints_to_try() {
            match self.call_endpoint(endpoint, request.clone(), &rpc).await {
                Ok(response) if is_stale(&response) => _ = stale_response.get_or_insert(response),
                Ok(response) => {
                    if stale_response.is_some() {
                        self.current_endpoint.store(index, Ordering::Relaxed);
                    }
                    return Ok(response);
                }
                Err(EndpointError::Failed(status))
                    if !is_refused_by_this_agent(&status) && !is_temporary(&status) =>
                {
                    return stale_response.ok_or_else(|| Failure::from_status(&status));
                }
                Err(error) => errors.record(error),
            }
        }
        stale_response.ok_or_else(|| errors.into_failure(self))
    }

    pub(crate) async fn fetch_status(&self) -> Result<v1::StatusResponse, Failure> {
        self.call(v1::StatusRequest::default(), ControlClient::status).await
    }

    /// Fetches the IPVS table of `node`, or of the holder if `node` is empty.
    pub(crate) async fn fetch_ipvs_table(
        &self,
        node: String,
    ) -> Result<v1::ListIpvsResponse, Failure> {
        let request = v1::ListIpvsRequest { node, count_connections: false };
        self.call(request, ControlClient::list_ipvs).await
    }

    async fn call_endpoint<Q, A>(
        &self,
        endpoint: &str,
        request: Q,
        rpc: impl AsyncFn(&mut ControlClient<Channel>, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, EndpointError> {
        let mut control = self.connect(endpoint).await.map_err(EndpointError::Unreachable)?;
        let mut request = Request::new(request);
        request.set_timeout(self.timeout);
        version::set_client_level(request.metadata_mut(), LEVEL);
        telemetry::inject_trace_context(request.metadata_mut());
        let status = match tokio::time::timeout(self.timeout, rpc(&mut control, request)).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            Ok(Err(status)) => status,
            Err(_) => self.timeout_status(endpoint),
        };
        Err(match self.diagnose_closed_connection(endpoint, &status).await {
            Some(failure) => EndpointError::Unreachable(failure),
            None => EndpointError::Failed(status),
        })
    }

    /// Opens a stream on the first reachable agent.
    pub(crate) async fn open_stream<Q, A>(
        &self,
        request: Q,
        rpc: impl AsyncFnOnce(&mut ControlClient<Channel>, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, Failure> {
        let mut unreachable = Vec::new();
        for (_, endpoint) in self.endpoints_to_try() {
            match self.connect(endpoint).await {
                Ok(mut control) => {
                    let mut request = Request::new(request);
                    // The timeout covers only opening the stream, not its lifetime.
                    request.set_timeout(self.timeout);
                    version::set_client_level(request.metadata_mut(), LEVEL);
                    telemetry::inject_trace_context(request.metadata_mut());
                    let opened =
                        tokio::time::timeout(self.timeout, rpc(&mut control, request)).await;
                    let status = match opened {
                        Ok(Ok(opened)) => return Ok(opened.into_inner()),
                        Ok(Err(status)) => status,
                        Err(_) => self.timeout_status(endpoint),
                    };
                    let failure = self.diagnose_closed_connection(endpoint, &status).await;
                    return Err(failure.unwrap_or_else(|| Failure::from_status(&status)));
                }
                Err(failure) => unreachable.push(failure),
            }
        }
        Err(self.all_unreachable_error(unreachable))
    }

    /// Yields each endpoint once with its index, starting with the current one. In a watch, each becomes the current
    /// one in turn.
    fn endpoints_to_try(&self) -> impl Iterator<Item = (usize, &str)> {
        let (first, count) = (self.current_endpoint.load(Ordering::Relaxed), self.endpoints.len());
        (first..first + count).map(move |position| {
            let index = position % count;
            if self.is_watching {
                self.current_endpoint.store(index, Ordering::Relaxed);
            }
            (index, self.endpoints[index].as_str())
        })
    }

    /// Makes later calls start with the first endpoint that matches, if one does.
    pub(crate) fn prefer_endpoint(&self, is_preferred: impl Fn(&str) -> bool) {
        if let Some(index) = self.endpoints.iter().position(|it| is_preferred(it)) {
            self.current_endpoint.store(index, Ordering::Relaxed);
        }
    }

    /// Makes later calls try another agent first.
    pub(crate) fn rotate_endpoints(&self) {
        self.current_endpoint.fetch_add(1, Ordering::Relaxed);
    }

    /// Receives the next message of a stream within the call timeout. Returns `None` at the end of the stream.
    pub(crate) async fn next_message<A>(
        &self,
        stream: &mut Streaming<A>,
    ) -> Result<Option<A>, Failure> {
        match tokio::time::timeout(self.timeout, stream.message()).await {
            Ok(result) => result.map_err(|status| Failure::from_status(&status)),
            Err(_) => Err(Failure::from_status(&self.timeout_status("the agent"))),
        }
    }

    fn timeout_status(&self, peer: &str) -> Status {
        let timeout_ms = self.timeout.as_millis();
        Status::deadline_exceeded(format!("{peer} did not respond within {timeout_ms} ms"))
    }

    /// Returns the reason why the agent closed the connection before it accepted the call, or `None` if the call failed
    /// in another way. Runs a separate TLS probe, because the usual cause is a rejected certificate.
    async fn diagnose_closed_connection(&self, endpoint: &str, status: &Status) -> Option<Failure> {
        // Only client-side errors have a source.
        let is_client_error = std::error::Error::source(status).is_some();
        if !is_client_error && !was_never_sent(status) {
            return None;
        }
        let refusal = match &self.tls {
            _ if is_local_socket(endpoint) => None,
            Some(certificates) => certificates.probe_rejection(endpoint).await,
            None => tls::agent_requires_tls(endpoint).await.then(|| {
                "this agent requires a client certificate, but --insecure sends none".to_owned()
            }),
        };
        if let Some(refusal) = refusal {
            let hint = self.tls.as_ref().and_then(Certificates::expiry_hint);
            let failure = Failure::new(Exit::Denied, format!("{endpoint}: {refusal}"));
            return Some(Failure { hint, ..failure });
        }
        was_never_sent(status)
            .then(|| Failure::failed(format!("{endpoint}: closed the connection")))
    }

    /// Builds the error for unreachable endpoints, with a specific hint if all of them are local sockets.
    fn all_unreachable_error(&self, unreachable: Vec<Failure>) -> Failure {
        let is_denied = unreachable.iter().any(|failure| failure.exit_code == Exit::Denied);
        let failure = merge_connect_errors(unreachable);
        if is_denied && let Some(hint) = self.tls.as_ref().and_then(Certificates::expiry_hint) {
            return failure.with_hint(hint);
        }
        match self.endpoints.iter().all(|endpoint| is_local_socket(endpoint)) {
            true => failure.with_hint("check the local agent with `systemctl status lvs-agent`, or use another one with --endpoint HOST and a certificate"),
            false => failure,
        }
    }

    async fn connect(&self, endpoint: &str) -> Result<ControlClient<Channel>, Failure> {
        let tls = self.tls.as_ref().filter(|_| !is_local_socket(endpoint));
        let uri = match tls {
            _ if is_local_socket(endpoint) => endpoint.to_owned(),
            Some(_) => format!("https://{endpoint}"),
            None => format!("http://{endpoint}"),
        };
        let unreachable =
            |reason: String, exit| Failure::new(exit, format!("{endpoint}: {reason}"));
        let transport_error = |error: tonic::transport::Error| match tls_error_message(&error) {
            Some(refusal) => unreachable(refusal, Exit::Denied),
            None => unreachable(format_error_chain(&error), Exit::Failed),
        };
        let mut connection =
            Endpoint::from_shared(uri).map_err(transport_error)?.connect_timeout(CONNECT_TIMEOUT);
        if self.is_watching {
            connection = connection
                .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
                .keep_alive_timeout(KEEPALIVE_TIMEOUT)
                .keep_alive_while_idle(true);
        }
        if let Some(certificates) = tls {
            let tls = certificates.tonic_config(CONNECT_TIMEOUT);
            connection = connection.tls_config(tls).map_err(transport_error)?;
        }
        let connected = tokio::time::timeout(2 * CONNECT_TIMEOUT, connection.connect()).await;
        let connected = connected.map_err(|_| unreachable("no response".into(), Exit::Failed))?;
        let channel = connected.map_err(transport_error)?;
        Ok(ControlClient::new(channel).max_decoding_message_size(MAX_RESPONSE_LEN))
    }
}

/// Whether the connection closed before the request was written. Matches hyper's error text, because its error type is
/// not available here.
fn was_never_sent(status: &Status) -> bool {
    status.code() == Code::Cancelled && status.message().starts_with("operation was canceled")
}

/// Whether the agent has not executed the call for a reason that another agent may not have. One that reports no quorum
/// may be partitioned from the others.
fn is_refused_by_this_agent(status: &Status) -> bool {
    is_no_quorum_error(status)
        || is_inactive_member_error(status)
        || tls_error_message(status).is_some()
}

/// Whether a call that may be repeated can succeed on another agent.
fn is_temporary(status: &Status) -> bool {
    // Only client-side errors, such as a lost connection, have a source.
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded)
        || std::error::Error::source(status).is_some()
}

/// The errors of the endpoints that a call has tried.
#[derive(Default)]
struct EndpointErrors {
    first_response: Option<Failure>,
    unreachable: Vec<Failure>,
}

impl EndpointErrors {
    fn record(&mut self, error: EndpointError) {
        match error {
            EndpointError::Unreachable(failure) => self.unreachable.push(failure),
            EndpointError::Failed(status) => {
                self.first_response.get_or_insert_with(|| Failure::from_status(&status));
            }
        }
    }

    /// An error from a reachable agent is more informative than a connection error.
    fn into_failure(self, client: &Client) -> Failure {
        self.first_response.unwrap_or_else(|| client.all_unreachable_error(self.unreachable))
    }
}

/// Combines the connection errors of all endpoints into one failure.
fn merge_connect_errors(mut unreachable: Vec<Failure>) -> Failure {
    let all_denied = unreachable.iter().all(|failure| failure.exit_code == Exit::Denied);
    let exit = if all_denied { Exit::Denied } else { Exit::Failed };
    let hint = if all_denied {
        "check that --ca, --cert and --key belong to this fleet. After a CA rotation, create a new login with `lvsctl operator create`, as root on a director. If the agents run with --insecure, lvsctl needs --insecure too"
    } else {
        "check that lvs-agent is running there, and that it and lvsctl both use certificates or both use --insecure; --endpoint HOST selects another agent"
    };
    let failure = match unreachable.len() {
        1 => {
            Failure::new(exit, format!("cannot reach an agent: {}", unreachable.remove(0).message))
        }
        count => Failure::new(exit, format!("cannot reach any of {count} agents"))
            .with_details(unreachable.into_iter().map(|failure| failure.message).collect()),
    };
    failure.with_hint(hint)
}
