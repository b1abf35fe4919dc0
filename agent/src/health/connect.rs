//! Probe results and targets, and the connection setup that most probes share.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lvsmesh_core::probes::ForwardingPath;
use lvsmesh_kernel::datagram_error_queue::enable_icmp_errors;
use lvsmesh_kernel::vip_probe::{ProbeChannels, Stream};
use nix::errno::Errno;
use socket2::{Domain, Socket, Type};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio_rustls::client::TlsStream;

use super::source_address::ProbeSource;
use super::tcp_self_connect;
use crate::exhaustion::is_exhaustion;
use crate::external_clients::tls::Encryption;

/// The outcome of one probe. A reason is short, and identical for repeated failures with the same cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ProbeResult {
    Healthy,
    /// Healthy, with a dynamic weight.
    Weighted(u32),
    Failed(String),
    /// The probe could not run because of a local problem, such as a lack of descriptors, ports or memory.
    NotRun(String),
}

/// The time that a probe may take.
#[derive(Debug)]
pub(super) struct TimeLimit {
    pub(super) duration: Duration,
    /// The result that applies if the time runs out, once the probe knows a better one than a plain timeout.
    pub(super) result: OnceLock<ProbeResult>,
}

impl TimeLimit {
    pub(super) const fn new(duration: Duration) -> Self {
        Self { duration, result: OnceLock::new() }
    }
}

/// The destination, path and source of a probe.
#[derive(Clone, Debug)]
pub(super) struct Target {
    /// The destination: the real server's address, or the VIP for a probe through the VIP.
    pub(super) address: SocketAddr,
    /// The path to the real server if `address` is a VIP.
    pub(super) vip_path: Option<VipPath>,
    pub(super) source: ProbeSource,
}

/// The path that client packets take from a VIP to one real server.
#[derive(Clone, Debug)]
pub(super) struct VipPath {
    pub(super) vip_sockets: Arc<ProbeChannels>,
    pub(super) forwarding_path: ForwardingPath,
    pub(super) real_server: IpAddr,
}

impl From<SocketAddr> for Target {
    fn from(address: SocketAddr) -> Self {
        Self { address, vip_path: None, source: ProbeSource::default() }
    }
}

/// A plain or TLS connection to a real server.
pub(super) trait Connection: AsyncRead + AsyncWrite + Unpin + Send {
    fn local_ip(&self) -> io::Result<IpAddr>;
}

impl Connection for TcpStream {
    fn local_ip(&self) -> io::Result<IpAddr> {
        Ok(self.local_addr()?.ip())
    }
}

impl Connection for Stream {
    fn local_ip(&self) -> io::Result<IpAddr> {
        Ok(Self::local_ip(self))
    }
}

impl Connection for TlsStream<Box<dyn Connection>> {
    fn local_ip(&self) -> io::Result<IpAddr> {
        self.get_ref().0.local_ip()
    }
}

pub(super) async fn connect(target: &Target) -> Result<Box<dyn Connection>, ProbeResult> {
    let connected: io::Result<Box<dyn Connection>> = async {
        let mut address = target.address;
        if let Some(VipPath { vip_sockets, forwarding_path, real_server }) = &target.vip_path {
            if let Some(passage) =
                Box::pin(vip_sockets.open(*forwarding_path, *real_server)).await?
            {
                let seed = getrandom::u64().map_err(io::Error::other)?;
                return Ok(Box::new(Box::pin(Stream::connect(passage, address, seed)).await?) as _);
            }
            // This machine is the real server, so packets for the VIP are delivered locally.
            address.set_ip(*real_server);
        }
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        target.source.apply_to(&socket)?;
        let stream = socket.connect(address).await?;
        tcp_self_connect::reject_self_connect(&stream, address)?;
        Ok(Box::new(stream) as _)
    }
    .await;
    connected.map_err(|error| classify_connect_error(target.address, &error))
}

/// Converts a failure to connect to `address` into a probe result.
pub(super) fn classify_connect_error(address: SocketAddr, error: &io::Error) -> ProbeResult {
    classify_error(&format!("connecting to {address}"), error)
}

pub(super) async fn connect_with_optional_tls(
    target: &Target,
    encryption: Option<&Encryption>,
) -> Result<Box<dyn Connection>, ProbeResult> {
    let address = target.address;
    // Before connecting: a probe that can never pass must not be able to fail either.
    let handshake =
        encryption.map(|it| it.prepare(address)).transpose().map_err(ProbeResult::NotRun)?;
    let plain = connect(target).await?;
    let Some(handshake) = handshake else { return Ok(plain) };
    // Boxed, because plain connections would carry the large future too.
    match Box::pin(handshake.perform(plain)).await {
        Ok(encrypted) => Ok(Box::new(encrypted)),
        Err(reason) => Err(ProbeResult::Failed(format!("TLS with {address}: {reason}"))),
    }
}

/// Returns a request's authority, such as `www.example.org:8080` or `[2001:db8::3]:80`. `host` is the check's host name
/// or IP address, and defaults to the target's address.
pub(super) fn authority(host: Option<&str>, target: SocketAddr) -> String {
    match host.map(|host| (host, host.parse::<IpAddr>())) {
        None => target.to_string(),
        Some((_, Ok(address))) => SocketAddr::new(address, target.port()).to_string(),
        Some((host, Err(_))) => format!("{host}:{}", target.port()),
    }
}

/// Opens a UDP socket that is connected to the target, so that it receives only the target's datagrams.
pub(super) async fn connect_udp(target: &Target) -> Result<UdpSocket, ProbeResult> {
    let open_socket = || {
        let domain = Domain::for_address(target.address);
        let socket = Socket::new(domain, Type::DGRAM.nonblocking().cloexec(), None)?;
        target.source.apply_to(&socket)?;
        enable_icmp_errors(&socket, target.address.is_ipv6())?;
        UdpSocket::from_std(socket.into())
    };
    let socket = open_socket().map_err(|error| ProbeResult::NotRun(error_text(&error)))?;
    let target = target.address;
    let connected = socket
        .connect(target)
        .await
        .and_then(|()| tcp_self_connect::reject_self_connect(&socket, target));
    connected.map_err(|error| classify_connect_error(target, &error))?;
    Ok(socket)
}

/// Classifies an I/O error as a failure of the real server or a local problem. `action` describes the failed operation.
pub(super) fn classify_error(action: &str, error: &io::Error) -> ProbeResult {
    match is_local_error(error) {
        true => ProbeResult::NotRun(error_text(error)),
        false => ProbeResult::Failed(format!("{action}: {}", error_text(error))),
    }
}

/// Whether `error` shows a problem of this machine, and nothing about the other end.
fn is_local_error(error: &io::Error) -> bool {
    // EAGAIN, EADDRINUSE and EADDRNOTAVAIL: no port is left (connect(2)). EPERM: this machine's own firewall.
    // EAFNOSUPPORT: it has no IPv6. EMSGSIZE: the request does not fit into a datagram.
    let local_errors = [
        Errno::EAGAIN,
        Errno::EADDRINUSE,
        Errno::EADDRNOTAVAIL,
        Errno::EPERM,
        Errno::EAFNOSUPPORT,
        Errno::EMSGSIZE,
    ];
    is_exhaustion(error)
        || error.raw_os_error().is_some_and(|it| local_errors.contains(&Errno::from_raw(it)))
}

/// Whether the fault of a probe is a refused connection. Another agent reports only this text.
pub(super) fn is_refusal(fault: &str) -> bool {
    fault.ends_with(Errno::ECONNREFUSED.desc())
}

/// Returns the error text without the errno number, such as `Connection refused`.
pub(super) fn error_text(error: &io::Error) -> String {
    let errno = error.raw_os_error().map(Errno::from_raw);
    errno.map_or_else(|| error.to_string(), |errno| errno.desc().to_owned())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn local_resource_errors_do_not_fail_real_server() {
        let classify = |errno: Errno| classify_error("asking", &errno.into());
        assert_eq!(classify(Errno::EMFILE), ProbeResult::NotRun("Too many open files".into()));
        for local_error in [
            Errno::ENFILE,
            Errno::ENOBUFS,
            Errno::ENOMEM,
            Errno::ENOSPC,
            Errno::EADDRINUSE,
            Errno::EADDRNOTAVAIL,
            Errno::EPERM,
            Errno::EAFNOSUPPORT,
            Errno::EMSGSIZE,
        ] {
            assert_matches!(classify(local_error), ProbeResult::NotRun(_), "{local_error}");
        }
        for remote_error in
            [Errno::ECONNREFUSED, Errno::EHOSTUNREACH, Errno::ENETUNREACH, Errno::ETIMEDOUT]
        {
            assert_matches!(classify(remote_error), ProbeResult::Failed(_), "{remote_error}");
        }
    }

    #[test]
    fn only_a_refused_connection_is_a_refusal() {
        for errno in [Errno::ECONNREFUSED, Errno::ECONNRESET, Errno::EHOSTUNREACH] {
            let ProbeResult::Failed(fault) = classify_error("asking", &errno.into()) else {
                panic!("{errno} is no failure");
            };
            assert_eq!(is_refusal(&fault), errno == Errno::ECONNREFUSED, "{fault}");
        }
    }

    #[test]
    fn authority_contains_host_and_port() {
        let v4 = SocketAddr::from(([192, 0, 2, 3], 80));
        let v6 = "[2001:db8::3]:80".parse().unwrap();
        #[rustfmt::skip]
        let cases = [
            (None,                    v4, "192.0.2.3:80"),
            (None,                    v6, "[2001:db8::3]:80"),
            (Some("www.example.org"), v6, "www.example.org:80"),
            (Some("2001:db8::9"),     v4, "[2001:db8::9]:80"),
        ];
        for (host, target, expected) in cases {
            assert_eq!(authority(host, target), expected);
        }
    }
}
