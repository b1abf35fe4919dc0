//! The probe of a plain TCP check: a connection that is closed as soon as it stands.
//!
//! A director makes thousands of them a second, so a knock needs no task, timer or place in the runtime's epoll set unless its answer is late.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use socket2::{Domain, SockRef, Socket, Type};
use tokio::net::TcpStream;

use super::connect::{ProbeResult, Target, reason, unconnected};
use super::tcp_self_connect;

/// A connection that has been asked for. Dropping it closes it with a FIN: servers log resets.
#[derive(Debug)]
pub(super) struct TcpConnect {
    socket: Socket,
    at: SocketAddr,
}

impl TcpConnect {
    /// Sends the SYN, and does not wait.
    pub(super) fn at(target: &Target) -> Result<Self, ProbeResult> {
        let at = target.at;
        let open = || -> io::Result<Socket> {
            let socket = Socket::new(Domain::for_address(at), Type::STREAM.nonblocking(), None)?;
            target.leaving.prepare(&socket)?;
            // The handshake's last ACK then travels with the FIN: one packet less, and the server wakes once.
            socket.set_tcp_quickack(false)?;
            match socket.connect(&at.into()) {
                Err(error) if error.raw_os_error() != Some(Errno::EINPROGRESS as i32) => Err(error),
                Ok(()) | Err(_) => tcp_self_connect::refuse(&socket, at).map(|()| socket),
            }
        };
        open().map(|socket| Self { socket, at }).map_err(|error| unconnected(at, &error))
    }

    /// What each has found so far, in their order, by one system call. `None`: no answer yet.
    pub(super) fn answers<'a>(
        knocks: impl Iterator<Item = &'a Self> + Clone,
    ) -> Vec<Option<ProbeResult>> {
        let ask = |knock: &'a Self| PollFd::new(knock.socket.as_fd(), PollFlags::POLLOUT);
        let mut asked: Vec<PollFd<'_>> = knocks.clone().map(ask).collect();
        // If this fails, none has an answer yet.
        let _answered = poll(&mut asked, PollTimeout::ZERO);
        let answer = |(knock, asked): (&Self, PollFd<'_>)| {
            let events = asked.revents().filter(|events| !events.is_empty())?;
            Some(if events == PollFlags::POLLOUT {
                ProbeResult::Well
            } else {
                outcome(&knock.socket, knock.at)
            })
        };
        knocks.zip(asked).map(answer).collect()
    }

    /// Waits for the answer.
    pub(super) async fn answer(self) -> ProbeResult {
        let answered = async {
            let stream = TcpStream::from_std(self.socket.into())?;
            stream.writable().await?;
            Ok(outcome(&SockRef::from(&stream), self.at))
        };
        answered.await.unwrap_or_else(|error| ProbeResult::Unasked(reason(&error)))
    }
}

/// How the handshake with `at` has ended.
fn outcome(socket: &Socket, at: SocketAddr) -> ProbeResult {
    use io::ErrorKind::{BrokenPipe, ConnectionReset};
    match socket.take_error() {
        Ok(None) => ProbeResult::Well,
        // The server took the connection and has ended it already.
        Ok(Some(error)) if matches!(error.kind(), ConnectionReset | BrokenPipe) => {
            ProbeResult::Well
        }
        Ok(Some(error)) => unconnected(at, &error),
        Err(error) => ProbeResult::Unasked(reason(&error)),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::net::TcpStream;
    use std::time::Duration;

    use super::*;

    /// A port of loopback; with a backlog it listens.
    fn port(backlog: Option<i32>) -> (Socket, Target) {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        if let Some(backlog) = backlog {
            socket.listen(backlog).unwrap();
        }
        let at = socket.local_addr().unwrap().as_socket().unwrap();
        (socket, at.into())
    }

    fn wait_for(socket: &Socket, events: PollFlags) {
        assert_eq!(poll(&mut [PollFd::new(socket.as_fd(), events)], 20_000_u16), Ok(1));
    }

    #[tokio::test]
    async fn each_knock_gets_its_own_answer_and_a_late_one_is_waited_for() {
        let (open, closed, full) = (port(Some(9)), port(None), port(Some(0)));
        let _first = TcpStream::connect(full.1.at).unwrap();
        wait_for(&full.0, PollFlags::POLLIN);
        let knocks = [&open, &closed, &full].map(|(_, target)| TcpConnect::at(target).unwrap());
        knocks[..2].iter().for_each(|knock| wait_for(&knock.socket, PollFlags::POLLOUT));
        let refused =
            ProbeResult::Failed(format!("connecting to {}: Connection refused", closed.1.at));
        assert_eq!(
            TcpConnect::answers(knocks.iter()),
            [Some(ProbeResult::Well), Some(refused.clone()), None]
        );

        // Now there is room when the SYN is sent again.
        let _taken = full.0.accept().unwrap();
        let [.., late] = knocks;
        assert_eq!(late.answer().await, ProbeResult::Well);
        assert_eq!(TcpConnect::at(&closed.1).unwrap().answer().await, refused);
    }

    #[tokio::test]
    async fn a_server_sees_an_orderly_end() {
        let (listener, target) = port(Some(9));
        assert_eq!(TcpConnect::at(&target).unwrap().answer().await, ProbeResult::Well);
        wait_for(&listener, PollFlags::POLLIN);
        assert_eq!(listener.accept().unwrap().0.read(&mut [0]).unwrap(), 0);
    }

    #[test]
    fn a_server_that_takes_the_connection_and_resets_it_is_up() {
        let (listener, target) = port(Some(9));
        let knock = TcpConnect::at(&target).unwrap();
        listener.accept().unwrap().0.set_linger(Some(Duration::ZERO)).unwrap();
        wait_for(&knock.socket, PollFlags::POLLHUP);
        assert_eq!(TcpConnect::answers([&knock].into_iter()), [Some(ProbeResult::Well)]);
    }
}
