//! Runs one probe of a real server. [`ProbeKind`] dispatches to the protocols in `probe/`.

mod dns;
pub(super) mod file;
mod grpc;
pub(super) mod http_get;
mod http_page;
mod interim_responses;
mod ping;
mod smtp;
mod udp;

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::model::{Check, CheckKind};
use lvsmesh_core::probes::Query;
use lvsmesh_kernel::vip_probe::ProbeChannels;
use tokio::time::{Instant, timeout};

use super::command::AllowedPrograms;
use super::connect::{ProbeResult, Target, TimeLimit, VipPath, connect_with_optional_tls};
use super::conntrack_drops::DropCount;
use super::remote_probe::RemoteProbe;
use super::source_address::ProbeSource;
use super::tcp_probe::TcpConnect;
use crate::external_clients::tls::Encryption;
use http_get::HttpProbe;

/// A probe that is ready to run.
#[derive(Clone, Debug)]
pub(super) struct Probe {
    pub(super) kind: ProbeKind,
    pub(super) target: Target,
    pub(super) timeout: Duration,
}

/// A check's protocol and parameters, prepared once for all of its probes.
#[derive(Clone, Debug)]
pub(super) enum ProbeKind {
    /// Opens a TCP connection, optionally performs a TLS handshake, and closes the connection.
    Connect(Option<Encryption>),
    Http(Arc<HttpProbe>, Option<Encryption>),
    /// Runs the program `name`. With `dynamic`, its exit status may be a weight.
    Command {
        allowed: Arc<AllowedPrograms>,
        name: String,
        dynamic: bool,
    },
    File(Arc<Path>),
    Dns(Arc<dns::DnsProbe>),
    /// Holds the name to send in `HELO`.
    Smtp(Option<String>),
    Udp(Arc<udp::UdpProbe>),
    Grpc(Arc<grpc::GrpcProbe>, Option<Encryption>),
    Ping,
    /// Delegates the probe to the real server's own agent.
    Delegate(Arc<RemoteProbe>),
    /// The probe cannot run. Holds the result to report.
    Unrunnable(ProbeResult),
}

impl ProbeKind {
    pub(super) fn from_check(check: &Check, allowed: &Arc<AllowedPrograms>) -> Self {
        let encryption = check.kind.is_encrypted().then(|| Encryption {
            host: check.host.clone(),
            verify: check.verify,
            http2: check.kind.is_grpc() || check.page.as_ref().is_some_and(|page| page.http2),
        });
        match check.kind {
            CheckKind::Tcp | CheckKind::Tls => Self::Connect(encryption),
            CheckKind::Http | CheckKind::Https => {
                let page = check.page.clone().unwrap_or_default();
                Self::Http(Arc::new(HttpProbe::new(check, page, Arc::clone(allowed))), encryption)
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
                Self::Dns(Arc::new(dns::DnsProbe::from(&lookup)))
            }
            CheckKind::Smtp => Self::Smtp(check.helo.clone()),
            CheckKind::Udp => {
                let exchange = check.exchange.clone().unwrap_or_default();
                Self::Udp(Arc::new(udp::UdpProbe::from(&exchange)))
            }
            CheckKind::Grpc | CheckKind::Grpcs => {
                let service = check.service.clone().unwrap_or_default();
                let grpc_probe = grpc::GrpcProbe { host: check.host.clone(), service };
                Self::Grpc(Arc::new(grpc_probe), encryption)
            }
            CheckKind::Ping => Self::Ping,
        }
    }

    /// Describes the probe, as a prefix for timeout messages.
    fn describe(&self, target: SocketAddr) -> String {
        match self {
            Self::Connect(_) => format!("connecting to {target}"),
            Self::Http(probe, encryption) => probe.url(target, encryption.is_some()),
            Self::Command { name, .. } => format!("`{name}`"),
            Self::Dns(probe) => probe.describe(target),
            Self::Smtp(_) => smtp::describe(target),
            Self::Udp(_) => udp::UdpProbe::describe(target),
            Self::Grpc(probe, _) => probe.describe(target),
            Self::Ping => ping::describe(target),
            Self::File(_) | Self::Delegate(_) | Self::Unrunnable(_) => {
                format!("a probe of {target}")
            }
        }
    }

    /// Runs the probe. The caller enforces `limit`. Large futures are boxed, so that the other kinds do not allocate
    /// and move their size.
    async fn run(&self, target: &Target, limit: &TimeLimit) -> ProbeResult {
        match self {
            Self::Connect(encryption) => {
                match connect_with_optional_tls(target, encryption.as_ref()).await {
                    Ok(_) => ProbeResult::Healthy,
                    Err(result) => result,
                }
            }
            Self::Http(probe, encryption) => {
                Box::pin(probe.run(target, encryption.as_ref(), &limit.result)).await
            }
            Self::Command { allowed, name, dynamic } => {
                Box::pin(allowed.probe(name, target.address, *dynamic, limit)).await
            }
            Self::File(file) => {
                limit.result.get_or_init(|| ProbeResult::NotRun(file::describe_timeout(file)));
                file::run(file).await
            }
            Self::Dns(probe) => probe.run(target).await,
            Self::Smtp(name) => smtp::run(target, name.as_deref()).await,
            Self::Udp(probe) => probe.run(target).await,
            Self::Grpc(probe, encryption) => Box::pin(probe.run(target, encryption.as_ref())).await,
            Self::Ping => ping::run(target.address).await,
            Self::Delegate(remote) => Box::pin(remote.run()).await,
            Self::Unrunnable(result) => result.clone(),
        }
    }
}

impl Probe {
    /// Builds the probe for `query` on a machine with `local_addresses`.
    pub(super) fn from_query(
        query: &Query,
        kind: ProbeKind,
        vip_sockets: &Arc<ProbeChannels>,
        local_addresses: &[IpAddr],
    ) -> Self {
        let real_server = query.target.ip();
        let vip_path = query.way.map(|forwarding_path| VipPath {
            vip_sockets: Arc::clone(vip_sockets),
            forwarding_path,
            real_server,
        });
        let (kind, source) =
            match ProbeSource::select(&query.settings, real_server, local_addresses) {
                Ok(source) => (kind, source),
                Err(reason) => {
                    (ProbeKind::Unrunnable(ProbeResult::NotRun(reason)), ProbeSource::default())
                }
            };
        let destination = query.way.map_or(real_server, |forwarding_path| forwarding_path.vip);
        let address = SocketAddr::new(destination, query.target.port());
        Self { kind, target: Target { address, vip_path, source }, timeout: query.settings.timeout }
    }

    /// Whether the probe is a plain TCP connect, which a [`TcpConnect`] can perform.
    pub(super) fn is_plain_tcp(&self) -> bool {
        matches!(self.kind, ProbeKind::Connect(None)) && self.target.vip_path.is_none()
    }

    pub(super) async fn run(&self) -> ProbeResult {
        self.run_with_drops(DropCount::read()).await
    }

    async fn run_with_drops(&self, drops: DropCount) -> ProbeResult {
        let limit = TimeLimit::new(self.timeout);
        // Boxed because the future is large, and each enclosing future would reserve its size twice.
        let probing = Box::pin(self.kind.run(&self.target, &limit));
        self.with_timeout(drops, &limit, probing).await
    }

    /// Awaits `probing` with the probe's timeout.
    async fn with_timeout(
        &self,
        drops: DropCount,
        limit: &TimeLimit,
        probing: impl Future<Output = ProbeResult>,
    ) -> ProbeResult {
        let Self { ref kind, ref target, timeout: probe_timeout } = *self;
        let result = match timeout(probe_timeout, probing).await {
            Ok(result) => result,
            Err(_) if let ProbeKind::Delegate(remote) = kind => {
                remote.timeout_result(probe_timeout)
            }
            Err(_) if matches!(kind, ProbeKind::Udp(udp_probe) if udp_probe.is_reply_optional()) => {
                ProbeResult::Healthy
            }
            Err(_)
                if let Some(result @ (ProbeResult::Healthy | ProbeResult::NotRun(_))) =
                    limit.result.get() =>
            {
                result.clone()
            }
            Err(_) if drops.has_risen() => ProbeResult::NotRun(
                "timed out while the local connection tracking table was full".to_owned(),
            ),
            Err(_) if let Some(result) = limit.result.get() => result.clone(),
            Err(_) => ProbeResult::Failed(format!(
                "{}: no response within {probe_timeout:?}",
                kind.describe(target.address)
            )),
        };
        // Mention the VIP, because the server may still respond on its own address.
        if target.vip_path.is_some()
            && let ProbeResult::Failed(fault) = &result
        {
            return ProbeResult::Failed(format!("through the VIP: {fault}"));
        }
        result
    }
}

/// Runs a probe and discards a failure that local overload may have caused.
pub(super) async fn run_probe(probe: Probe) -> ProbeResult {
    discard_late_failure(probe.timeout, probe.run()).await
}

/// Like [`run_probe`], for a real server that probes itself. Its full connection tracking table drops its clients too,
/// and therefore excuses no timeout.
pub(super) async fn run_own_probe(probe: Probe) -> ProbeResult {
    discard_late_failure(probe.timeout, probe.run_with_drops(DropCount::ignored())).await
}

/// Completes a probe whose TCP connect is already in progress.
pub(super) async fn finish_tcp_probe(probe: Probe, tcp_connect: TcpConnect) -> ProbeResult {
    let limit = TimeLimit::new(probe.timeout);
    let probing = probe.with_timeout(tcp_connect.drops, &limit, tcp_connect.finish());
    discard_late_failure(probe.timeout, probing).await
}

/// Discards a failure that took more than twice the timeout: this machine was overloaded, so the real server may be
/// healthy.
async fn discard_late_failure(
    probe_timeout: Duration,
    probing: impl Future<Output = ProbeResult>,
) -> ProbeResult {
    let started_at = Instant::now();
    let result = probing.await;
    if matches!(result, ProbeResult::Failed(_)) && started_at.elapsed() > probe_timeout * 2 {
        return ProbeResult::NotRun(
            "probe result ignored: this machine was too overloaded to run the health check on time"
                .to_owned(),
        );
    }
    result
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    async fn run(check: &Check, address: SocketAddr, timeout: Duration) -> ProbeResult {
        let kind = ProbeKind::from_check(check, &Arc::default());
        Probe { kind, target: address.into(), timeout }.run().await
    }

    #[tokio::test]
    async fn request_that_cannot_be_built_does_not_fail_real_server() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let with_host = |kind| Check { host: Some("a\nb".to_owned()), ..Check::new(kind) };
        let checks = [CheckKind::Http, CheckKind::Grpc, CheckKind::Tls].map(with_host);
        for check in checks {
            // A server that such a check had found closed could never be found healthy again.
            for address in [listener.local_addr().unwrap(), closed.local_addr().unwrap()] {
                let result = run(&check, address, Duration::from_secs(20)).await;
                assert_matches!(result, ProbeResult::NotRun(_), "{:?}: {result:?}", check.kind);
            }
        }
    }

    #[test]
    fn probe_does_not_carry_the_state_of_larger_kinds() {
        let target = SocketAddr::from(([192, 0, 2, 3], 80)).into();
        let size = size_of_val(&ProbeKind::Ping.run(&target, &TimeLimit::new(Duration::ZERO)));
        assert!(size <= 2048, "{size} bytes");
    }

    #[test]
    fn read_that_hangs_does_not_fail_real_server() {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().max_blocking_threads(1).build().unwrap();
        let (release, released) = std::sync::mpsc::channel::<()>();
        let _occupied = runtime.spawn_blocking(move || released.recv());
        let check = Check { file: Some("/hung".to_owned()), ..Check::new(CheckKind::File) };
        let address = SocketAddr::from(([192, 0, 2, 3], 80));
        let result = runtime.block_on(run(&check, address, Duration::from_millis(50)));
        drop(release);
        assert_eq!(result, ProbeResult::NotRun("reading /hung takes too long".to_owned()));
    }
}
