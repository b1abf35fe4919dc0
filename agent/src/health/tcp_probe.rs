//! Plain TCP health check: connects, and closes the connection as soon as it is established.
//!
//! A director sends thousands of these probes per second, so a connect needs no task, timer or epoll registration
//! unless the handshake is slow.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use socket2::{Domain, SockRef, Socket, Type};
use tokio::net::TcpStream;

use super::connect::{ProbeResult, Target, classify_connect_error, error_text};
use super::conntrack_drops::DropCount;
use super::tcp_self_connect;

/// A non-blocking TCP connect in progress. Dropping it closes the connection with a FIN, because servers log resets.
#[derive(Debug)]
pub(super) struct TcpConnect {
    socket: Socket,
    address: SocketAddr,
    pub(super) drops: DropCount,
}

impl TcpConnect {
    /// Sends the SYN without waiting for a response.
    pub(super) fn start(target: &Target) -> Result<Self, ProbeResult> {
        let address = target.address;
        let open_socket = || -> io::Result<Socket> {
            let socket =
                Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), None)?;
            target.source.apply_to(&socket)?;
            // The handshake's last ACK then travels with the FIN: one packet less, and the server wakes once.
            socket.set_tcp_quickack(false)?;
            match socket.connect(&address.into()) {
                Err(error) if error.raw_os_error() != Some(Errno::EINPROGRESS as i32) => Err(error),
                Ok(()) | Err(_) => {
                    tcp_self_connect::reject_self_connect(&socket, address).map(|()| socket)
                }
            }
        };
        let drops = DropCount::read();
        let socket = open_socket().map_err(|error| classify_connect_error(address, &error))?;
        Ok(Self { socket, address, drops })
    }

    /// Polls all connects with one system call, and returns their results in order. `None` marks a handshake in
    /// progress.
    pub(super) fn poll_all<'a>(
        connects: impl Iterator<Item = &'a Self> + Clone,
    ) -> Vec<Option<ProbeResult>> {
        let to_poll_fd =
            |connect: &'a Self| PollFd::new(connect.socket.as_fd(), PollFlags::POLLOUT);
        let mut poll_fds: Vec<PollFd<'_>> = connects.clone().map(to_poll_fd).collect();
        // If `poll` fails, all connects count as still in progress.
        let _ready = poll(&mut poll_fds, PollTimeout::ZERO);
        let to_result = |(connect, poll_fds): (&Self, PollFd<'_>)| {
            let events = poll_fds.revents().filter(|events| !events.is_empty())?;
            Some(if events == PollFlags::POLLOUT {
                ProbeResult::Healthy
            } else {
                handshake_result(&connect.socket, connect.address)
            })
        };
        connects.zip(poll_fds).map(to_result).collect()
    }

    /// Waits for the handshake to finish.
    pub(super) async fn finish(self) -> ProbeResult {
        let handshake = async {
            let stream = TcpStream::from_std(self.socket.into())?;
            stream.writable().await?;
            Ok(handshake_result(&SockRef::from(&stream), self.address))
        };
        handshake.await.unwrap_or_else(|error| ProbeResult::NotRun(error_text(&error)))
    }
}

/// Returns the result of the finished handshake with `address`.
fn handshake_result(socket: &Socket, address: SocketAddr) -> ProbeResult {
    use io::ErrorKind::{BrokenPipe, ConnectionReset};
    match socket.take_error() {
        Ok(None) => ProbeResult::Healthy,
        // The server accepted the connection and has already closed it.
        Ok(Some(error)) if matches!(error.kind(), ConnectionReset | BrokenPipe) => {
            ProbeResult::Healthy
        }
        Ok(Some(error)) => classify_connect_error(address, &error),
        Err(error) => ProbeResult::NotRun(error_text(&error)),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::net::TcpStream;
    use std::time::Duration;

    use super::*;

    /// Binds a loopback port, and listens on it if `backlog` is set.
    fn bind_loopback(backlog: Option<i32>) -> (Socket, Target) {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        if let Some(backlog) = backlog {
            socket.listen(backlog).unwrap();
        }
        let address = socket.local_addr().unwrap().as_socket().unwrap();
        (socket, address.into())
    }

    fn wait_for_socket_events(socket: &Socket, events: PollFlags) {
        assert_eq!(poll(&mut [PollFd::new(socket.as_fd(), events)], 20_000_u16), Ok(1));
    }

    #[tokio::test]
    async fn batched_connects_report_success_refusal_and_late_success_separately() {
        let (open, closed, full) =
            (bind_loopback(Some(9)), bind_loopback(None), bind_loopback(Some(0)));
        let _first = TcpStream::connect(full.1.address).unwrap();
        wait_for_socket_events(&full.0, PollFlags::POLLIN);
        let connects =
            [&open, &closed, &full].map(|(_, target)| TcpConnect::start(target).unwrap());
        connects[..2]
            .iter()
            .for_each(|connect| wait_for_socket_events(&connect.socket, PollFlags::POLLOUT));
        let refused =
            ProbeResult::Failed(format!("connecting to {}: Connection refused", closed.1.address));
        assert_eq!(
            TcpConnect::poll_all(connects.iter()),
            [Some(ProbeResult::Healthy), Some(refused.clone()), None]
        );

        // Make room in the backlog for the retransmitted SYN.
        let _accepted = full.0.accept().unwrap();
        let [.., late] = connects;
        assert_eq!(late.finish().await, ProbeResult::Healthy);
        assert_eq!(TcpConnect::start(&closed.1).unwrap().finish().await, refused);
    }

    #[tokio::test]
    async fn probe_closes_connection_with_fin() {
        let (listener, target) = bind_loopback(Some(9));
        assert_eq!(TcpConnect::start(&target).unwrap().finish().await, ProbeResult::Healthy);
        wait_for_socket_events(&listener, PollFlags::POLLIN);
        assert_eq!(listener.accept().unwrap().0.read(&mut [0]).unwrap(), 0);
    }

    #[test]
    fn reset_after_accept_counts_as_healthy() {
        let (listener, target) = bind_loopback(Some(9));
        let connect = TcpConnect::start(&target).unwrap();
        listener.accept().unwrap().0.set_linger(Some(Duration::ZERO)).unwrap();
        wait_for_socket_events(&connect.socket, PollFlags::POLLHUP);
        assert_eq!(TcpConnect::poll_all([&connect].into_iter()), [Some(ProbeResult::Healthy)]);
    }
}
