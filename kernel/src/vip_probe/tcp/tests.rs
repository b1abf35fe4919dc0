use std::sync::{Arc, Mutex};

use proptest::prelude::*;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::runtime::Builder;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::*;

const LONG: Duration = Duration::from_secs(20);

fn ends(ipv6: bool) -> [SocketAddr; 2] {
    let ends = if ipv6 {
        ["[2001:db8::1]:40000", "[2001:db8::9]:80"]
    } else {
        ["192.0.2.1:40000", "192.0.2.9:80"]
    };
    ends.map(|end| end.parse().unwrap())
}

/// Two ends of one link. Packets for which `lost` says so do not arrive.
fn link(own: [SocketAddr; 2], lost: fn(usize) -> bool) -> [Passage; 2] {
    let (to_first, first) = mpsc::channel(99);
    let (to_second, second) = mpsc::channel(99);
    let passage = |own, to: mpsc::Sender<Vec<u8>>, answers| {
        let sent = Mutex::new(0);
        let send = move |packet: &[u8]| {
            let mut sent = sent.lock().unwrap();
            *sent += 1;
            if !lost(*sent) {
                let _full = to.try_send(packet.to_vec());
            }
            Ok(())
        };
        Passage { own, send: Box::new(send), answers, _place: None }
    };
    [passage(own[0], to_second, first), passage(own[1], to_first, second)]
}

/// A server that says `hello`, sends back in capitals what it reads, and closes after the client.
async fn serve(passage: Passage) {
    let own = passage.own;
    let mut wire = Wire { passage, arrived: VecDeque::new(), fault: None };
    let mut interface = Interface::new(Config::new(HardwareAddress::Ip), &mut wire, Moment::ZERO);
    interface.update_ip_addrs(|all| all.extend([IpCidr::new(own.ip().into(), 0)]));
    let [read, written] = ROOM.map(|room| SocketBuffer::new(vec![0; room]));
    let mut socket = Socket::new(read, written);
    socket.listen(own).unwrap();
    let mut sockets = SocketSet::new(Vec::new());
    let socket = sockets.add(socket);
    let (began, timer) = (Instant::now(), Box::pin(sleep(Duration::ZERO)));
    let mut stream = Stream { interface, sockets, socket, wire, began, timer };
    poll_fn(|context| {
        stream.go_on(context);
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
    // It goes on until the other end has everything.
    poll_fn(|context| {
        stream.go_on(context);
        if stream.socket().is_open() { Poll::Pending } else { Poll::Ready(()) }
    })
    .await;
}

#[tokio::test]
async fn bytes_go_both_ways_also_where_packets_are_lost() {
    for (ipv6, lost) in
        [(false, (|_| false) as fn(usize) -> bool), (true, |number| matches!(number, 1 | 6))]
    {
        let [client, server] = link(ends(ipv6), lost);
        let server = tokio::spawn(serve(server));
        let connected = Stream::connect(client, ends(ipv6)[1], 7);
        let mut stream = timeout(LONG, connected).await.unwrap().unwrap();
        assert_eq!(stream.own(), ends(ipv6)[0].ip());
        let mut hello = [0; 5];
        timeout(LONG, stream.read_exact(&mut hello)).await.unwrap().unwrap();
        assert_eq!(&hello, b"hello");
        let (mut reader, mut writer) = tokio::io::split(stream);
        let sent = vec![b'x'; 50_000];
        let talk = async {
            let write = async {
                writer.write_all(&sent).await.unwrap();
                writer.shutdown().await.unwrap();
            };
            let mut read = Vec::new();
            let (_, length) = tokio::join!(write, reader.read_to_end(&mut read));
            (length.unwrap(), read.iter().all(|byte| *byte == b'X'))
        };
        assert_eq!(timeout(LONG, talk).await.unwrap(), (sent.len(), true));
        server.abort();
    }
}

#[tokio::test]
async fn a_port_where_nobody_listens_refuses() {
    let [client, server] = link(ends(false), |_| false);
    let refusing = tokio::spawn(serve(server));
    let elsewhere = SocketAddr::new(ends(false)[1].ip(), 81);
    let error = timeout(LONG, Stream::connect(client, elsewhere, 7)).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    refusing.abort();
}

#[tokio::test]
async fn what_this_machine_refuses_to_send_is_its_own_trouble() {
    let (_sender, answers) = mpsc::channel(1);
    let send = Box::new(|_: &[u8]| Err(Errno::EPERM.into()));
    let passage = Passage { own: ends(false)[0], send, answers, _place: None };
    let error = Stream::connect(passage, ends(false)[1], 7).await.unwrap_err();
    assert_eq!(error.raw_os_error(), Some(libc::EPERM));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    /// Answers are changed at random places, cut and repeated. Whatever comes of it, nothing panics, and the connection ends with whoever asked for it.
    #[test]
    fn a_lying_real_server_does_no_harm(
        ipv6: bool,
        lies in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>(), 0_usize..90), 1..9),
    ) {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let [client, mut server] = link(ends(ipv6), |_| false);
            let answers = Arc::new(Mutex::new(lies.into_iter().cycle()));
            let honest = std::mem::replace(&mut server.send, Box::new(|_| Ok(())));
            server.send = Box::new(move |packet| {
                let mut packet = packet.to_vec();
                let (place, value, cut) = answers.lock().unwrap().next().unwrap();
                honest(&packet[..packet.len().saturating_sub(cut)])?;
                let place = place.index(packet.len());
                packet[place] = value;
                honest(&packet)
            });
            let server = tokio::spawn(serve(server));
            let talk = async {
                let mut stream = Stream::connect(client, ends(ipv6)[1], 7).await?;
                stream.write_all(b"question").await?;
                stream.shutdown().await?;
                stream.read_to_end(&mut Vec::new()).await
            };
            let _whatever = timeout(Duration::from_millis(60), talk).await;
            server.abort();
        });
    }
}
