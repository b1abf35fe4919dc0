//! What a probe can find, and the connection that most probes begin with.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use lvsmesh_core::health_probes::ForwardingPath;
use lvsmesh_kernel::datagram_error_queue::hear_errors;
use lvsmesh_kernel::vip_probe::{Passages, Stream};
use nix::errno::Errno;
use socket2::{Domain, Socket, Type};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio_rustls::client::TlsStream;

use super::source_address::ProbeSource;
use super::tcp_self_connect;
use crate::external_clients::tls::{Encryption, Unencrypted};

/// What a probe has found, with the reason in a few words that are the same for the same trouble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ProbeResult {
    /// The real server answers as it should.
    Well,
    /// The same, and it is to have this weight.
    Weighs(u32),
    /// It does not.
    Failed(String),
    /// This machine could not ask: it has no descriptor, port or memory left.
    Unasked(String),
}

/// Whom a probe asks.
#[derive(Clone, Debug)]
pub(super) struct Target {
    /// Whom it names: the real server, or the VIP that it has.
    pub(super) at: SocketAddr,
    /// For a VIP, the way to the real server.
    pub(super) through: Option<Through>,
    pub(super) leaving: ProbeSource,
}

/// A way that clients' packets take.
#[derive(Clone, Debug)]
pub(super) struct Through {
    pub(super) passages: Arc<Passages>,
    pub(super) way: ForwardingPath,
    pub(super) real_server: IpAddr,
}

impl From<SocketAddr> for Target {
    fn from(at: SocketAddr) -> Self {
        Self { at, through: None, leaving: ProbeSource::default() }
    }
}

/// A connection, encrypted or not.
pub(super) trait Connection: AsyncRead + AsyncWrite + Unpin + Send {
    /// This machine's address.
    fn own(&self) -> io::Result<IpAddr>;
}

impl Connection for TcpStream {
    fn own(&self) -> io::Result<IpAddr> {
        Ok(self.local_addr()?.ip())
    }
}

impl Connection for Stream {
    fn own(&self) -> io::Result<IpAddr> {
        Ok(Self::own(self))
    }
}

impl Connection for TlsStream<Box<dyn Connection>> {
    fn own(&self) -> io::Result<IpAddr> {
        self.get_ref().0.own()
    }
}

pub(super) async fn connect(target: &Target) -> Result<Box<dyn Connection>, ProbeResult> {
    let connected: io::Result<Box<dyn Connection>> = async {
        let mut at = target.at;
        if let Some(Through { passages, way, real_server }) = &target.through {
            if let Some(passage) = passages.open(*way, *real_server).await? {
                let seed = getrandom::u64().map_err(io::Error::other)?;
                return Ok(Box::new(Stream::connect(passage, at, seed).await?) as _);
            }
            // This machine is the real server itself, and packets for the VIP stay here.
            at.set_ip(*real_server);
        }
        let socket = if at.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        target.leaving.prepare(&socket)?;
        let stream = socket.connect(at).await?;
        tcp_self_connect::refuse(&stream, at)?;
        Ok(Box::new(stream) as _)
    }
    .await;
    connected.map_err(|error| unconnected(target.at, &error))
}

/// What it says that there is no connection to `at`.
pub(super) fn unconnected(at: SocketAddr, error: &io::Error) -> ProbeResult {
    fault(&format!("connecting to {at}"), error)
}

pub(super) async fn open(
    target: &Target,
    encryption: Option<&Encryption>,
) -> Result<Box<dyn Connection>, ProbeResult> {
    let plain = connect(target).await?;
    let Some(encryption) = encryption else { return Ok(plain) };
    match encryption.on(plain, target.at).await {
        Ok(encrypted) => Ok(Box::new(encrypted)),
        Err(error @ Unencrypted::NoAuthorities) => Err(ProbeResult::Unasked(error.to_string())),
        Err(error @ Unencrypted::Refused { .. }) => Err(ProbeResult::Failed(error.to_string())),
    }
}

/// Whom a request names: `www.example.org:8080`, `[2001:db8::3]:80`. `host`: the name that the document says, or an address in its place.
pub(super) fn authority(host: Option<&str>, target: SocketAddr) -> String {
    match host.map(|host| (host, host.parse::<IpAddr>())) {
        None => target.to_string(),
        Some((_, Ok(address))) => SocketAddr::new(address, target.port()).to_string(),
        Some((host, Err(_))) => format!("{host}:{}", target.port()),
    }
}

/// A socket of UDP that sends to the target, and hears nobody else.
pub(super) async fn datagrams(target: &Target) -> Result<UdpSocket, ProbeResult> {
    let open = || {
        let domain = Domain::for_address(target.at);
        let socket = Socket::new(domain, Type::DGRAM.nonblocking().cloexec(), None)?;
        target.leaving.prepare(&socket)?;
        hear_errors(&socket, target.at.is_ipv6())?;
        UdpSocket::from_std(socket.into())
    };
    let socket = open().map_err(|error| ProbeResult::Unasked(reason(&error)))?;
    let target = target.at;
    let connected =
        socket.connect(target).await.and_then(|()| tcp_self_connect::refuse(&socket, target));
    connected.map_err(|error| unconnected(target, &error))?;
    Ok(socket)
}

/// What an error says of the real server, or of this machine. `what`: what was done.
pub(super) fn fault(what: &str, error: &io::Error) -> ProbeResult {
    match error.raw_os_error().map(Errno::from_raw) {
        // EAGAIN and EADDRNOTAVAIL: no port is left (connect(2)). EPERM: this machine's own firewall.
        Some(
            Errno::EMFILE
            | Errno::ENFILE
            | Errno::ENOBUFS
            | Errno::ENOMEM
            | Errno::EAGAIN
            | Errno::EADDRNOTAVAIL
            | Errno::EPERM,
        ) => ProbeResult::Unasked(reason(error)),
        _ => ProbeResult::Failed(format!("{what}: {}", reason(error))),
    }
}

/// Without the number: `Connection refused`.
pub(super) fn reason(error: &io::Error) -> String {
    let errno = error.raw_os_error().map(Errno::from_raw);
    errno.map_or_else(|| error.to_string(), |errno| errno.desc().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_this_machine_lacks_is_no_fault_of_the_real_server() {
        let found = |errno: Errno| fault("asking", &errno.into());
        assert_eq!(found(Errno::EMFILE), ProbeResult::Unasked("Too many open files".into()));
        for own in
            [Errno::ENFILE, Errno::ENOBUFS, Errno::ENOMEM, Errno::EADDRNOTAVAIL, Errno::EPERM]
        {
            assert!(matches!(found(own), ProbeResult::Unasked(_)), "{own}");
        }
        for other in
            [Errno::ECONNREFUSED, Errno::EHOSTUNREACH, Errno::ENETUNREACH, Errno::ETIMEDOUT]
        {
            assert!(matches!(found(other), ProbeResult::Failed(_)), "{other}");
        }
    }

    #[test]
    fn a_request_names_the_host_and_the_port() {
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
