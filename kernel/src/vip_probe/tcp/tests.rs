use std::sync::{Arc, Mutex};

use proptest::prelude::*;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::runtime::Builder;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::*;

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

fn endpoints(ipv6: bool) -> [SocketAddr; 2] {
    let ends = if ipv6 {
        ["[2001:db8::1]:40000", "[2001:db8::9]:80"]
    } else {
        ["192.0.2.1:40000", "192.0.2.9:80"]
    };
    ends.map(|end| end.parse().unwrap())
}

/// Creates two connected channels. Each drops its n-th packet, counted from 1, if `is_lost(n)`.
fn channel_pair(addresses: [SocketAddr; 2], is_lost: fn(usize) -> bool) -> [ProbeChannel; 2] {
    let (to_first, first) = mpsc::channel(99);
    let (to_second, second) = mpsc::channel(99);
    let new_channel = |addresses, to: mpsc::Sender<Vec<u8>>, replies| {
        let sent = Mutex::new(0);
        let send = move |packet: &[u8]| {
            let mut sent = sent.lock().unwrap();
            *sent += 1;
            if !is_lost(*sent) {
                let _full = to.try_send(packet.to_vec());
            }
            Ok(())
        };
        ProbeChannel {
            local_address: addresses,
            send_packet: Box::new(send),
            replies,
            _reservation: None,
        }
    };
    [new_channel(addresses[0], to_second, first), new_channel(addresses[1], to_first, second)]
}

/// Serves one connection: sends `hello`, echoes its input in upper case, and closes after the client.
async fn serve(channel: ProbeChannel) {
    let local_address = channel.local_address;
    let mut device = ChannelDevice { channel, rx_queue: VecDeque::new(), send_error: None };
    let mut interface = Interface::new(Config::new(HardwareAddress::Ip), &mut device, Moment::ZERO);
    interface.update_ip_addrs(|all| all.extend([IpCidr::new(local_address.ip().into(), 0)]));
    let [rx_buffer, tx_buffer] = BUFFER_SIZES.map(|size| SocketBuffer::new(vec![0; size]));
    let mut socket = Socket::new(rx_buffer, tx_buffer);
    socket.listen(local_address).unwrap();
    let mut sockets = SocketSet::new(Vec::new());
    let socket_handle = sockets.add(socket);
    let (started_at, timer) = (Instant::now(), Box::pin(sleep(Duration::ZERO)));
    let mut stream = Stream { interface, sockets, socket_handle, device, started_at, timer };
    poll_fn(|context| {
        stream.poll_network(context);
        if stream.socket().may_send() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    stream.write_all(b"hello").await.unwrap();
    let mut buffer = [0; 999];
    while let Ok(length @ 1..) = stream.read(&mut buffer).await {
        buffer[..length].make_ascii_uppercase();
        stream.write_all(&buffer[..length]).await.unwrap();
    }
    stream.shutdown().await.unwrap();
    // Keep polling until the client has received everything.
    poll_fn(|context| {
        stream.poll_network(context);
        if stream.socket().is_open() { Poll::Pending } else { Poll::Ready(()) }
    })
    .await;
}

#[tokio::test]
async fn data_flows_both_ways_despite_packet_loss() {
    for (ipv6, is_lost) in
        [(false, (|_| false) as fn(usize) -> bool), (true, |number| matches!(number, 1 | 6))]
    {
        let [client, server] = channel_pair(endpoints(ipv6), is_lost);
        let server = tokio::spawn(serve(server));
        let connected = Stream::connect(client, endpoints(ipv6)[1], 7);
        let mut stream = timeout(TEST_TIMEOUT, connected).await.unwrap().unwrap();
        assert_eq!(stream.local_ip(), endpoints(ipv6)[0].ip());
        let mut hello = [0; 5];
        timeout(TEST_TIMEOUT, stream.read_exact(&mut hello)).await.unwrap().unwrap();
        assert_eq!(&hello, b"hello");
        let (mut reader, mut writer) = tokio::io::split(stream);
        let sent = vec![b'x'; 50_000];
        let exchange = async {
            let write = async {
                writer.write_all(&sent).await.unwrap();
                writer.shutdown().await.unwrap();
            };
            let mut read = Vec::new();
            let (_, length) = tokio::join!(write, reader.read_to_end(&mut read));
            (length.unwrap(), read.iter().all(|byte| *byte == b'X'))
        };
        assert_eq!(timeout(TEST_TIMEOUT, exchange).await.unwrap(), (sent.len(), true));
        server.abort();
    }
}

#[tokio::test]
async fn connecting_to_closed_port_is_refused() {
    let [client, server] = channel_pair(endpoints(false), |_| false);
    let server_task = tokio::spawn(serve(server));
    let closed_port = SocketAddr::new(endpoints(false)[1].ip(), 81);
    let error =
        timeout(TEST_TIMEOUT, Stream::connect(client, closed_port, 7)).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    server_task.abort();
}

#[tokio::test]
async fn local_send_error_is_returned_by_connect() {
    let (_sender, replies) = mpsc::channel(1);
    let send_packet = Box::new(|_: &[u8]| Err(Errno::EPERM.into()));
    let channel = ProbeChannel {
        local_address: endpoints(false)[0],
        send_packet,
        replies,
        _reservation: None,
    };
    let error = Stream::connect(channel, endpoints(false)[1], 7).await.unwrap_err();
    assert_eq!(error.raw_os_error(), Some(libc::EPERM));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    /// Replies are randomly corrupted, truncated and duplicated. Nothing may panic, and the connection ends when the
    /// caller drops it.
    #[test]
    fn corrupted_replies_do_not_panic(
        ipv6: bool,
        corruptions in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>(), 0_usize..90), 1..9),
    ) {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let [client, mut server] = channel_pair(endpoints(ipv6), |_| false);
            let corruption_cycle = Arc::new(Mutex::new(corruptions.into_iter().cycle()));
            let real_send = std::mem::replace(&mut server.send_packet, Box::new(|_| Ok(())));
            server.send_packet = Box::new(move |packet| {
                let mut packet = packet.to_vec();
                let (position, value, cut) = corruption_cycle.lock().unwrap().next().unwrap();
                real_send(&packet[..packet.len().saturating_sub(cut)])?;
                let position = position.index(packet.len());
                packet[position] = value;
                real_send(&packet)
            });
            let server = tokio::spawn(serve(server));
            let exchange = async {
                let mut stream = Stream::connect(client, endpoints(ipv6)[1], 7).await?;
                stream.write_all(b"question").await?;
                stream.shutdown().await?;
                stream.read_to_end(&mut Vec::new()).await
            };
            let _result = timeout(Duration::from_millis(60), exchange).await;
            server.abort();
        });
    }
}
