//! User-space TCP (smoltcp) over a [`ProbeChannel`]. There is no background task, so the connection makes progress only
//! during reads and writes.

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

use super::ProbeChannel;

/// The minimum MTU of every IPv6 link and tunnel (RFC 8200 §5).
const MTU: usize = 1280;

/// Sizes of the receive and send buffers.
const BUFFER_SIZES: [usize; 2] = [32 << 10, 16 << 10];

/// A TCP connection to a VIP on one real server.
pub struct Stream {
    interface: Interface,
    sockets: SocketSet<'static>,
    socket_handle: SocketHandle,
    device: ChannelDevice,
    started_at: Instant,
    timer: Pin<Box<Sleep>>,
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream").field("device", &self.device).finish_non_exhaustive()
    }
}

impl Stream {
    /// Connects to `to`, an address on the channel's real server. `seed` must be random.
    ///
    /// # Errors
    ///
    /// `ECONNREFUSED`, or the kernel's error from sending the SYN. The caller must apply a timeout.
    pub async fn connect(channel: ProbeChannel, to: SocketAddr, seed: u64) -> io::Result<Self> {
        let local_address = channel.local_address;
        let mut device = ChannelDevice { channel, rx_queue: VecDeque::new(), send_error: None };
        let mut config = Config::new(HardwareAddress::Ip);
        config.random_seed = seed;
        let mut interface = Interface::new(config, &mut device, Moment::ZERO);
        // With prefix length 0 every address is on-link. The other end of the link is the real server.
        let address = IpCidr::new(local_address.ip().into(), 0);
        interface.update_ip_addrs(|all| all.extend([address]));
        let [rx_buffer, tx_buffer] = BUFFER_SIZES.map(|size| SocketBuffer::new(vec![0; size]));
        let mut socket = Socket::new(rx_buffer, tx_buffer);
        let connected = socket.connect(interface.context(), to, local_address);
        connected.map_err(|error| io::Error::other(error.to_string()))?;
        let mut sockets = SocketSet::new(Vec::new());
        let socket_handle = sockets.add(socket);
        let (started_at, timer) = (Instant::now(), Box::pin(sleep(Duration::ZERO)));
        let mut stream = Self { interface, sockets, socket_handle, device, started_at, timer };
        poll_fn(|context| {
            stream.poll_network(context);
            if let Some(send_error) = stream.device.send_error.take() {
                return Poll::Ready(Err(send_error));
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

    /// Returns the connection's local IP address.
    #[must_use]
    pub const fn local_ip(&self) -> IpAddr {
        self.device.channel.local_address.ip()
    }

    fn socket(&mut self) -> &mut Socket<'static> {
        self.sockets.get_mut(self.socket_handle)
    }

    fn poll_interface(&mut self) {
        let elapsed_micros =
            u64::try_from(self.started_at.elapsed().as_micros()).unwrap_or(u64::MAX);
        let now = Moment::from_micros(i64::try_from(elapsed_micros).unwrap_or(i64::MAX));
        self.interface.poll(now, &mut self.device, &mut self.sockets);
        let delay = self.interface.poll_delay(now, &self.sockets);
        // All due work is done. The minimum delay prevents a busy loop.
        let delay = delay.map(|delay| Duration::from_micros(delay.total_micros().max(100)));
        let max_delay = Duration::from_hours(1);
        self.timer.as_mut().reset(Instant::now() + delay.unwrap_or(max_delay).min(max_delay));
    }

    /// Processes received packets, sends pending ones, and registers the waker for the next packet or timer.
    fn poll_network(&mut self, context: &mut Context<'_>) {
        loop {
            while let Poll::Ready(Some(packet)) = self.device.channel.replies.poll_recv(context) {
                self.device.rx_queue.push_back(packet);
            }
            self.poll_interface();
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
        self.poll_network(context);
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
        // Advertise the window space that the read has freed.
        self.poll_interface();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_network(context);
        if self.socket().may_send() && !self.socket().can_send() {
            return Poll::Pending;
        }
        let Ok(length) = self.socket().send_slice(bytes) else {
            return Poll::Ready(Err(Errno::EPIPE.into()));
        };
        self.poll_network(context);
        Poll::Ready(Ok(length))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket().close();
        self.poll_network(context);
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    /// Sends a reset, so that the real server does not keep the connection open.
    fn drop(&mut self) {
        self.socket().abort();
        self.poll_interface();
    }
}

/// Adapts a [`ProbeChannel`] to smoltcp's network device interface.
#[derive(Debug)]
struct ChannelDevice {
    channel: ProbeChannel,
    rx_queue: VecDeque<Vec<u8>>,
    /// The error from the most recent send, if it failed.
    send_error: Option<io::Error>,
}

struct ReceivedPacket(Vec<u8>);

struct OutgoingPacket<'a>(&'a mut ChannelDevice);

impl Device for ChannelDevice {
    type RxToken<'a> = ReceivedPacket;
    type TxToken<'a> = OutgoingPacket<'a>;

    fn receive(&mut self, _: Moment) -> Option<(ReceivedPacket, OutgoingPacket<'_>)> {
        let packet = self.rx_queue.pop_front()?;
        Some((ReceivedPacket(packet), OutgoingPacket(self)))
    }

    fn transmit(&mut self, _: Moment) -> Option<OutgoingPacket<'_>> {
        Some(OutgoingPacket(self))
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        capabilities.medium = Medium::Ip;
        capabilities.max_transmission_unit = MTU;
        // Do not verify received checksums: a physical NIC has done that, and packets between virtual machines have
        // none.
        capabilities.checksum.ipv4 = Checksum::Tx;
        capabilities.checksum.tcp = Checksum::Tx;
        capabilities
    }
}

impl RxToken for ReceivedPacket {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, read: F) -> R {
        read(&self.0)
    }
}

impl TxToken for OutgoingPacket<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, length: usize, write: F) -> R {
        let mut packet = vec![0; length];
        let written = write(&mut packet);
        self.0.send_error = (self.0.channel.send_packet)(&packet).err();
        written
    }
}

#[cfg(test)]
mod tests;
