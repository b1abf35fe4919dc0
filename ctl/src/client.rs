//! One call to one agent out of several: connect, ask, give up in time.

mod feature_level;

use std::time::Duration;

use lvsmesh_core::version::LEVEL;
use lvsmesh_proto::v1::VersionRequest;
use lvsmesh_proto::v1::control_client::ControlClient;
use lvsmesh_proto::version;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status, Streaming};

use crate::config::{Config, Security, is_local};
use crate::error::{Exit, Failure, chain, is_no_quorum, is_out_of_it, tls_refusal};
use crate::telemetry;
use crate::tls::{self, Certificates};

pub(crate) use feature_level::Keys;

/// An agent that has not answered the handshakes within this is down, or behind a broken link: the next one is asked.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Longest answer: a table of a hundred thousand real servers with their counters has about 15 MiB.
const LONGEST_ANSWER: usize = 64 << 20;

/// A change whose answer was lost is asked for again so often, after so long.
const REPEATS: u32 = 3;
const PAUSE: Duration = Duration::from_millis(500);

/// What may be done after a call that failed without an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// Ask another agent: asking twice does nothing twice.
    Freely,
    /// Ask another agent only if this one has certainly not passed the call on.
    IfUndone,
}

/// The way to the fleet.
#[derive(Debug)]
pub(crate) struct Client {
    endpoints: Vec<String>,
    tls: Option<Certificates>,
    timeout: Duration,
}

impl Client {
    /// Reads the certificates; connects to nobody yet.
    pub(crate) fn new(config: Config, timeout: Duration) -> Result<Self, Failure> {
        let tls = match config.security {
            Security::Insecure | Security::Local => None,
            Security::Tls { ca, cert, key } => Some(Certificates::read(&ca, &cert, &key)?),
        };
        Ok(Self { endpoints: config.endpoints, tls, timeout })
    }

    /// To the same agents, with another login.
    pub(crate) fn with_certificates(self, certificates: Certificates) -> Self {
        Self { tls: Some(certificates), ..self }
    }

    /// Asks the agents in turn until one answers. An agent that says that there is no quorum is not the last word while there are others:
    /// it may be the one that is cut off.
    pub(crate) async fn call<Q: Clone, A>(
        &self,
        repeat: Repeat,
        request: Q,
        rpc: impl AsyncFn(&mut ControlClient<Channel>, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, Failure> {
        let mut refused: Option<Failure> = None;
        let mut unreachable: Vec<Failure> = Vec::new();
        for endpoint in &self.endpoints {
            let mut control = match self.connect(endpoint).await {
                Ok(control) => control,
                Err(failure) => {
                    unreachable.push(failure);
                    continue;
                }
            };
            let mut request = Request::new(request.clone());
            request.set_timeout(self.timeout);
            version::set_client_level(request.metadata_mut(), LEVEL);
            telemetry::inject(request.metadata_mut());
            let answer = tokio::time::timeout(self.timeout, rpc(&mut control, request)).await;
            let status = match answer {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => status,
                Err(_) => self.too_late(endpoint),
            };
            if let Some(failure) = self.hung_up(endpoint, &status).await {
                unreachable.push(failure);
                continue;
            }
            let failure = Failure::of(&status);
            if !ask_another(&status, repeat) {
                return Err(failure);
            }
            // The first agent that is up is nearer to the truth than one that is down.
            refused.get_or_insert(failure);
        }
        Err(refused.unwrap_or_else(|| self.nobody(unreachable)))
    }

    /// Asks for a change that has a name. If the answer is lost, it is asked for again: under its name it is made once. Only a fleet that remembers names is asked
    /// twice.
    pub(crate) async fn change<Q: Clone, A>(
        &self,
        name: &str,
        request: Q,
        rpc: impl AsyncFn(&mut ControlClient<Channel>, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, Failure> {
        let mut answer = self.call(Repeat::IfUndone, request.clone(), &rpc).await;
        for _ in 0..REPEATS {
            if name.is_empty() || !answer.as_ref().is_err_and(|failure| failure.unanswered) {
                break;
            }
            tokio::time::sleep(PAUSE).await;
            let version = self.call(Repeat::Freely, VersionRequest {}, async |control, request| {
                control.version(request).await
            });
            if !version.await.is_ok_and(|version| version.remembers_requests) {
                break;
            }
            answer = self.call(Repeat::IfUndone, request.clone(), &rpc).await;
        }
        answer
    }

    /// Opens a stream at the first agent that can be reached.
    pub(crate) async fn stream<Q, A>(
        &self,
        request: Q,
        rpc: impl AsyncFnOnce(&mut ControlClient<Channel>, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, Failure> {
        let mut unreachable = Vec::new();
        for endpoint in &self.endpoints {
            match self.connect(endpoint).await {
                Ok(mut control) => {
                    let mut request = Request::new(request);
                    // Until it is opened; what comes then may go on for longer.
                    request.set_timeout(self.timeout);
                    version::set_client_level(request.metadata_mut(), LEVEL);
                    telemetry::inject(request.metadata_mut());
                    let opened =
                        tokio::time::timeout(self.timeout, rpc(&mut control, request)).await;
                    let status = match opened {
                        Ok(Ok(opened)) => return Ok(opened.into_inner()),
                        Ok(Err(status)) => status,
                        Err(_) => self.too_late(endpoint),
                    };
                    let failure = self.hung_up(endpoint, &status).await;
                    return Err(failure.unwrap_or_else(|| Failure::of(&status)));
                }
                Err(failure) => unreachable.push(failure),
            }
        }
        Err(self.nobody(unreachable))
    }

    /// From now on asks another agent first than until now.
    pub(crate) fn turn(&mut self) {
        let next = usize::from(self.endpoints.len() > 1);
        self.endpoints.rotate_left(next);
    }

    /// The next piece of a stream that comes by itself; `None`: that was all.
    pub(crate) async fn next<A>(&self, stream: &mut Streaming<A>) -> Result<Option<A>, Failure> {
        match tokio::time::timeout(self.timeout, stream.message()).await {
            Ok(piece) => piece.map_err(|status| Failure::of(&status)),
            Err(_) => Err(Failure::of(&self.too_late("the agent"))),
        }
    }

    fn too_late(&self, who: &str) -> Status {
        let span = self.timeout.as_millis();
        Status::deadline_exceeded(format!("{who} did not respond within {span} ms"))
    }

    /// The agent hung up before it took the call: nothing was done. Because of the certificates, most likely; then it says so when asked.
    async fn hung_up(&self, endpoint: &str, status: &Status) -> Option<Failure> {
        // Only what went wrong on this side has a source.
        let local = std::error::Error::source(status).is_some();
        if !local && !was_never_sent(status) {
            return None;
        }
        let refusal = match &self.tls {
            _ if is_local(endpoint) => None,
            Some(certificates) => certificates.refusal(endpoint).await,
            None => tls::is_wanted(endpoint).await.then(|| {
                "this agent requires a client certificate, but --insecure sends none".to_owned()
            }),
        };
        if let Some(refusal) = refusal {
            return Some(Failure::new(Exit::Denied, format!("{endpoint}: {refusal}")));
        }
        was_never_sent(status)
            .then(|| Failure::new(Exit::Failed, format!("{endpoint}: closed the connection")))
    }

    /// All agents were tried and none was there.
    fn nobody(&self, unreachable: Vec<Failure>) -> Failure {
        let failure = nobody(unreachable);
        match self.endpoints.iter().all(|endpoint| is_local(endpoint)) {
            true => failure.hint("check the local agent with `systemctl status lvs-agent`, or use another one with --endpoint HOST and a certificate"),
            false => failure,
        }
    }

    async fn connect(&self, endpoint: &str) -> Result<ControlClient<Channel>, Failure> {
        let tls = self.tls.as_ref().filter(|_| !is_local(endpoint));
        let uri = match tls {
            _ if is_local(endpoint) => endpoint.to_owned(),
            Some(_) => format!("https://{endpoint}"),
            None => format!("http://{endpoint}"),
        };
        let unreachable =
            |reason: String, exit| Failure::new(exit, format!("{endpoint}: {reason}"));
        let failed = |error: tonic::transport::Error| match tls_refusal(&error) {
            Some(refusal) => unreachable(refusal, Exit::Denied),
            None => unreachable(chain(&error), Exit::Failed),
        };
        let mut connection =
            Endpoint::from_shared(uri).map_err(failed)?.connect_timeout(CONNECT_TIMEOUT);
        if let Some(certificates) = tls {
            let tls = certificates.config(CONNECT_TIMEOUT);
            connection = connection.tls_config(tls).map_err(failed)?;
        }
        match tokio::time::timeout(2 * CONNECT_TIMEOUT, connection.connect()).await {
            Ok(connected) => connected
                .map(|channel| {
                    ControlClient::new(channel).max_decoding_message_size(LONGEST_ANSWER)
                })
                .map_err(failed),
            Err(_) => Err(unreachable("no response".into(), Exit::Failed)),
        }
    }
}

/// Whether the connection was gone before the call was written to it (hyper's text: the type does not reach this far).
fn was_never_sent(status: &Status) -> bool {
    status.code() == Code::Cancelled && status.message().starts_with("operation was canceled")
}

fn ask_another(status: &Status, repeat: Repeat) -> bool {
    match repeat {
        _ if is_no_quorum(status) || is_out_of_it(status) || tls_refusal(status).is_some() => true,
        Repeat::Freely => matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded),
        Repeat::IfUndone => false,
    }
}

/// All agents were tried and none was there.
fn nobody(mut unreachable: Vec<Failure>) -> Failure {
    let denied = unreachable.iter().all(|failure| failure.exit == Exit::Denied);
    let exit = if denied { Exit::Denied } else { Exit::Failed };
    let hint = if denied {
        "check that --ca, --cert and --key belong to this fleet. After a CA rotation, create a new login with `lvsctl operator create`, as root on a director. If the agents run with --insecure, lvsctl needs --insecure too"
    } else {
        "check that lvs-agent is running there, and that it and lvsctl both use certificates or both use --insecure; --endpoint HOST selects another agent"
    };
    let failure = match unreachable.len() {
        1 => {
            Failure::new(exit, format!("cannot reach an agent: {}", unreachable.remove(0).message))
        }
        count => Failure {
            details: unreachable.into_iter().map(|failure| failure.message).collect(),
            ..Failure::new(exit, format!("cannot reach any of {count} agents"))
        },
    };
    failure.hint(hint)
}
