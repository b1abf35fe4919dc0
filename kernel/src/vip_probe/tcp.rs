//! TCP over a [`Passage`], made by smoltcp. Nothing of it runs by itself: the connection goes on while it is read from or written to.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use nix::errno::Errno;
use smoltcp::iface::{Config, Interface, SocketHandle, SocketSet};
use smoltcp::phy::{Checksum, Device, DeviceCapabilities, Medium, RxToken, TxToken};
use smoltcp::socket::tcp::{RecvError, Socket, SocketBuffer, State};
use smoltcp::time::Instant as Moment;
use smoltcp::wire::{HardwareAddress, IpCidr};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use super::Passage;

/// Every link and tunnel carries so much (RFC 8200 §5).
const MTU: usize = 1280;

/// Bytes that may wait to be read, and to be sent.
const ROOM: [usize; 2] = [32 << 10, 16 << 10];

/// A connection.
pub struct Stream {
    interface: Interface,
    sockets: SocketSet<'static>,
    socket: SocketHandle,
    wire: Wire,
    began: Instant,
    timer: Pin<Box<Sleep>>,
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream").field("wire", &self.wire).finish_non_exhaustive()
    }
}

impl Stream {
    /// Connects to an address that the real server at the other end has. `seed`: a random number.
    ///
    /// # Errors
    ///
    /// `ECONNREFUSED`; what the kernel says of the first packet. Silence is no error: the caller has a deadline.
    pub async fn connect(passage: Passage, to: SocketAddr, seed: u64) -> io::Result<Self> {
        let own = passage.own;
        let mut wire = Wire { passage, arrived: VecDeque::new(), fault: None };
        let mut config = Config::new(HardwareAddress::Ip);
        config.random_seed = seed;
        let mut interface = Interface::new(config, &mut wire, Moment::ZERO);
        // Everything is on this link, whose other end is the real server.
        let address = IpCidr::new(own.ip().into(), 0);
        interface.update_ip_addrs(|all| all.extend([address]));
        let [read, written] = ROOM.map(|room| SocketBuffer::new(vec![0; room]));
        let mut socket = Socket::new(read, written);
        let connected = socket.connect(interface.context(), to, own);
        connected.map_err(|error| io::Error::other(error.to_string()))?;
        let mut sockets = SocketSet::new(Vec::new());
        let socket = sockets.add(socket);
        let (began, timer) = (Instant::now(), Box::pin(sleep(Duration::ZERO)));
        let mut stream = Self { interface, sockets, socket, wire, began, timer };
        poll_fn(|context| {
            stream.go_on(context);
            if let Some(fault) = stream.wire.fault.take() {
                return Poll::Ready(Err(fault));
            }
            match stream.socket().state() {
                State::SynSent | State::SynReceived | State::Listen => Poll::Pending,
                State::Closed => Poll::Ready(Err(Errno::ECONNREFUSED.into())),
                State::Established
                | State::FinWait1
                | State::FinWait2
                | State::CloseWait
                | State::Closing
                | State::LastAck
                | State::TimeWait => Poll::Ready(Ok(())),
            }
        })
        .await?;
        Ok(stream)
    }

    /// This machine's address.
    #[must_use]
    pub const fn own(&self) -> IpAddr {
        self.wire.passage.own.ip()
    }

    fn socket(&mut self) -> &mut Socket<'static> {
        self.sockets.get_mut(self.socket)
    }

    fn send(&mut self) {
        let passed = u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX);
        let now = Moment::from_micros(i64::try_from(passed).unwrap_or(i64::MAX));
        self.interface.poll(now, &mut self.wire, &mut self.sockets);
        let next = self.interface.poll_delay(now, &self.sockets);
        // What is due at once was done; a moment keeps this from going in circles.
        let next = next.map(|next| Duration::from_micros(next.total_micros().max(100)));
        let never = Duration::from_secs(3600);
        self.timer.as_mut().reset(Instant::now() + next.unwrap_or(never).min(never));
    }

    /// Takes what has arrived, sends what is due, and has the caller woken when there is more.
    fn go_on(&mut self, context: &mut Context<'_>) {
        loop {
            while let Poll::Ready(Some(packet)) = self.wire.passage.answers.poll_recv(context) {
                self.wire.arrived.push_back(packet);
            }
            self.send();
            if self.timer.as_mut().poll(context).is_pending() {
                return;
            }
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.go_on(context);
        if self.socket().may_recv() && !self.socket().can_recv() {
            return Poll::Pending;
        }
        let read = self.socket().recv_slice(buffer.initialize_unfilled());
        match read {
            Ok(length) => buffer.advance(length),
            Err(RecvError::Finished) => {}
            Err(RecvError::InvalidState) => {
                return Poll::Ready(Err(Errno::ECONNRESET.into()));
            }
        }
        // The other end may send as much more.
        self.send();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.go_on(context);
        if self.socket().may_send() && !self.socket().can_send() {
            return Poll::Pending;
        }
        let Ok(length) = self.socket().send_slice(bytes) else {
            return Poll::Ready(Err(Errno::EPIPE.into()));
        };
        self.go_on(context);
        Poll::Ready(Ok(length))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket().close();
        self.go_on(context);
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    /// Tells the real server that nobody is left, so that it waits for nothing.
    fn drop(&mut self) {
        self.socket().abort();
        self.send();
    }
}

/// What smoltcp takes for a network card.
#[derive(Debug)]
struct Wire {
    passage: Passage,
    arrived: VecDeque<Vec<u8>>,
    /// Why the last packet could not be sent.
    fault: Option<io::Error>,
}

struct ReceivedPacket(Vec<u8>);

struct OutgoingPacket<'a>(&'a mut Wire);

impl Device for Wire {
    type RxToken<'a> = ReceivedPacket;
    type TxToken<'a> = OutgoingPacket<'a>;

    fn receive(&mut self, _: Moment) -> Option<(ReceivedPacket, OutgoingPacket<'_>)> {
        let packet = self.arrived.pop_front()?;
        Some((ReceivedPacket(packet), OutgoingPacket(self)))
    }

    fn transmit(&mut self, _: Moment) -> Option<OutgoingPacket<'_>> {
        Some(OutgoingPacket(self))
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        capabilities.medium = Medium::Ip;
        capabilities.max_transmission_unit = MTU;
        // The card has looked at those that come from a wire, and between virtual machines there are none.
        capabilities.checksum.ipv4 = Checksum::Tx;
        capabilities.checksum.tcp = Checksum::Tx;
        capabilities
    }
}

impl RxToken for ReceivedPacket {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, take: F) -> R {
        take(&self.0)
    }
}

impl TxToken for OutgoingPacket<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, length: usize, write: F) -> R {
        let mut packet = vec![0; length];
        let written = write(&mut packet);
        self.0.fault = (self.0.passage.send)(&packet).err();
        written
    }
}

#[cfg(test)]
mod tests;
