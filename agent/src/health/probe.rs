//! How a real server is probed. Each protocol has a file in `probe/`; [`ProbeKind`] chooses among them.

mod dns;
pub(super) mod file;
mod grpc;
mod http_get;
mod ping;
mod smtp;
mod udp;

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::health_probes::Query;
use lvsmesh_core::model::{Check, CheckKind};
use lvsmesh_kernel::vip_probe::Passages;
use tokio::time::{Instant, timeout};

use super::command::AllowedPrograms;
use super::connect::{ProbeResult, Target, Through, open};
use super::remote_probe::RemoteProbe;
use super::source_address::ProbeSource;
use super::tcp_probe::TcpConnect;
use crate::external_clients::tls::Encryption;
use http_get::HttpProbe;

/// What is to be probed, and how.
#[derive(Clone, Debug)]
pub(super) struct Probe {
    pub(super) how: ProbeKind,
    pub(super) target: Target,
    /// The probe has failed after this.
    pub(super) patience: Duration,
}

/// What a check's settings ask for, prepared once for all its probes.
#[derive(Clone, Debug)]
pub(super) enum ProbeKind {
    /// Opens a connection, with a TLS handshake or without, and closes it.
    Connect(Option<Encryption>),
    /// Asks for a page.
    Page(Arc<HttpProbe>, Option<Encryption>),
    /// Runs the program of that name; `dynamic`: its exit status may be a weight.
    Command { allowed: Arc<AllowedPrograms>, name: String, dynamic: bool },
    /// Reads that file.
    File(Arc<Path>),
    /// Asks for a DNS record.
    Lookup(Arc<dns::DnsProbe>),
    /// Greets a mail server, under that name.
    Mail(Option<String>),
    /// Sends a datagram.
    Datagram(Arc<udp::UdpProbe>),
    /// Asks a gRPC server for its health.
    Health(Arc<grpc::GrpcProbe>, Option<Encryption>),
    /// Asks the machine for an echo.
    Ping,
    /// Has the real server's own agent probe.
    Delegate(Arc<RemoteProbe>),
    /// Does nothing: that is why.
    Unable(ProbeResult),
}

impl ProbeKind {
    pub(super) fn of(check: &Check, allowed: &Arc<AllowedPrograms>) -> Self {
        let encryption = check.kind.is_encrypted().then(|| Encryption {
            host: check.host.clone(),
            verify: check.verify,
            http2: check.kind.is_grpc() || check.page.as_ref().is_some_and(|page| page.http2),
        });
        match check.kind {
            CheckKind::Tcp | CheckKind::Tls => Self::Connect(encryption),
            CheckKind::Http | CheckKind::Https => {
                let page = check.page.clone().unwrap_or_default();
                Self::Page(
                    Arc::new(HttpProbe::new(check.host.clone(), page, Arc::clone(allowed))),
                    encryption,
                )
            }
            CheckKind::Command => Self::Command {
                allowed: Arc::clone(allowed),
                name: check.command.clone().unwrap_or_default(),
                dynamic: check.dynamic,
            },
            CheckKind::File => {
                Self::File(Path::new(check.file.as_deref().unwrap_or_default()).into())
            }
            CheckKind::Dns => {
                let lookup = check.lookup.clone().unwrap_or_default();
                Self::Lookup(Arc::new(dns::DnsProbe::from(&lookup)))
            }
            CheckKind::Smtp => Self::Mail(check.helo.clone()),
            CheckKind::Udp => {
                let exchange = check.exchange.clone().unwrap_or_default();
                Self::Datagram(Arc::new(udp::UdpProbe::from(&exchange)))
            }
            CheckKind::Grpc | CheckKind::Grpcs => {
                let service = check.service.clone().unwrap_or_default();
                let question = grpc::GrpcProbe { host: check.host.clone(), service };
                Self::Health(Arc::new(question), encryption)
            }
            CheckKind::Ping => Self::Ping,
        }
    }

    /// What is done, for faults that do not say it themselves.
    fn what(&self, target: SocketAddr) -> String {
        match self {
            Self::Connect(_) => format!("connecting to {target}"),
            Self::Page(question, encryption) => question.url(target, encryption.is_some()),
            Self::Command { name, .. } => format!("`{name}`"),
            Self::File(file) => format!("reading {}", file.display()),
            Self::Lookup(question) => question.what(target),
            Self::Mail(_) => smtp::what(target),
            Self::Datagram(_) => udp::UdpProbe::what(target),
            Self::Health(question, _) => question.what(target),
            Self::Ping => ping::what(target),
            Self::Delegate(_) | Self::Unable(_) => format!("a probe of {target}"),
        }
    }

    async fn ask(&self, target: &Target) -> ProbeResult {
        match self {
            Self::Connect(encryption) => match open(target, encryption.as_ref()).await {
                Ok(_) => ProbeResult::Well,
                Err(found) => found,
            },
            Self::Page(question, encryption) => question.ask(target, encryption.as_ref()).await,
            Self::Command { allowed, name, dynamic } => {
                allowed.ask(name, target.at, *dynamic).await
            }
            Self::File(file) => file::ask(file).await,
            Self::Lookup(question) => question.ask(target).await,
            Self::Mail(name) => smtp::ask(target, name.as_deref()).await,
            Self::Datagram(question) => question.ask(target).await,
            Self::Health(question, encryption) => question.ask(target, encryption.as_ref()).await,
            Self::Ping => ping::ask(target.at).await,
            Self::Delegate(context) => context.run().await,
            Self::Unable(found) => found.clone(),
        }
    }
}

impl Probe {
    /// The probe for a query, by a machine that has the addresses `own`.
    pub(super) fn of(
        query: &Query,
        how: ProbeKind,
        passages: &Arc<Passages>,
        own: &[IpAddr],
    ) -> Self {
        let real_server = query.target.ip();
        let through =
            query.way.map(|way| Through { passages: Arc::clone(passages), way, real_server });
        let (how, leaving) = match ProbeSource::of(&query.settings, real_server, own) {
            Ok(leaving) => (how, leaving),
            Err(why) => (ProbeKind::Unable(ProbeResult::Unasked(why)), ProbeSource::default()),
        };
        let at = SocketAddr::new(query.way.map_or(real_server, |way| way.vip), query.target.port());
        Self { how, target: Target { at, through, leaving }, patience: query.settings.timeout }
    }

    /// Whether a [`TcpConnect`] is all there is to it.
    pub(super) fn only_connects(&self) -> bool {
        matches!(self.how, ProbeKind::Connect(None)) && self.target.through.is_none()
    }

    pub(super) async fn run(&self) -> ProbeResult {
        // On the heap: it is large, and each future around it would have room for it twice.
        self.bounded(Box::pin(self.how.ask(&self.target))).await
    }

    /// What `asking` finds in the time that the probe has.
    async fn bounded(&self, asking: impl Future<Output = ProbeResult>) -> ProbeResult {
        let Self { ref how, ref target, patience } = *self;
        let found = match timeout(patience, asking).await {
            Ok(found) => found,
            Err(_) if let ProbeKind::Delegate(context) = how => context.unanswered(patience),
            Err(_) if matches!(how, ProbeKind::Datagram(question) if question.needs_no_answer()) => {
                ProbeResult::Well
            }
            Err(_) => ProbeResult::Failed(format!(
                "{}: no response within {patience:?}",
                how.what(target.at)
            )),
        };
        match found {
            // Its own address may well answer.
            ProbeResult::Failed(fault) if target.through.is_some() => {
                ProbeResult::Failed(format!("through the VIP: {fault}"))
            }
            found @ (ProbeResult::Well
            | ProbeResult::Weighs(_)
            | ProbeResult::Failed(_)
            | ProbeResult::Unasked(_)) => found,
        }
    }
}

/// Whether a probe of that check passes when its timeout ends.
pub(super) fn passes_by_silence(check: &Check) -> bool {
    check.kind == CheckKind::Udp
        && udp::UdpProbe::from(&check.exchange.clone().unwrap_or_default()).needs_no_answer()
}

/// Makes a probe.
pub(super) async fn made(probe: Probe) -> ProbeResult {
    timely(probe.patience, probe.run()).await
}

/// Finishes a probe that began as a knock.
pub(super) async fn finished(probe: Probe, knock: TcpConnect) -> ProbeResult {
    timely(probe.patience, probe.bounded(knock.answer())).await
}

/// Where even a probe's end came late by as much as it may take, this machine had no time for it, and the real server may be well.
async fn timely(patience: Duration, probing: impl Future<Output = ProbeResult>) -> ProbeResult {
    let started = Instant::now();
    let found = probing.await;
    if matches!(found, ProbeResult::Failed(_)) && started.elapsed() > patience * 2 {
        return ProbeResult::Unasked(
            "probe result ignored: this machine was too overloaded to run the health check on time"
                .to_owned(),
        );
    }
    found
}
