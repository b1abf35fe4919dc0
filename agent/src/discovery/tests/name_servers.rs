//! Tests which name server a DNS source asks, and that it leaves no connection open.

use super::*;

const WITH_TCP: ServerOptions = ServerOptions {
    supports_tcp: true,
    max_udp_answers: None,
    max_edns_answers: None,
    sends_additionals: false,
    udp_delay: Duration::ZERO,
    rotating_subset: None,
};

fn source_with(servers: &[&MockNameServer]) -> Dns {
    let source = dns_source(servers[0].address, DnsRecord::A, "web.example");
    Dns::new(&DnsSource { servers: servers.iter().map(|it| it.address).collect(), ..source })
}

#[tokio::test]
async fn faster_fallback_is_not_asked_while_the_first_server_responds() {
    let slow = ServerOptions { udp_delay: Duration::from_millis(50), ..ServerOptions::default() };
    let first = MockNameServer::start_with(slow).await;
    let fallback = MockNameServer::start_with(WITH_TCP).await;
    first.set_records(vec![a_record("web.example.", 1)]);
    fallback.set_records(vec![a_record("web.example.", 9)]);
    let mut source = source_with(&[&first, &fallback]);
    for _ in 0..5 {
        assert_eq!(format_real_servers(source.snapshot().await), ["10.0.0.1:80 2"]);
    }
    first.set_records(vec![]);
    assert_eq!(format_real_servers(source.snapshot().await), [""; 0]);
    assert_eq!(*fallback.response_count.lock().unwrap(), 0);
}

#[tokio::test]
async fn fallback_answers_with_a_warning_only_while_the_first_server_is_silent() {
    let first = MockNameServer::start_with(WITH_TCP).await;
    let fallback = MockNameServer::start_with(WITH_TCP).await;
    fallback.set_records(vec![a_record("web.example.", 9)]);
    let mut source = source_with(&[&first, &fallback]);
    let found = source.snapshot().await.unwrap();
    assert!(found.ignored[0].starts_with(&format!("name server {}", first.address)), "{found:?}");
    assert_eq!(format_real_servers(Ok(found)), ["10.0.0.9:80 2"]);

    first.set_records(vec![a_record("web.example.", 1)]);
    let found = source.snapshot().await.unwrap();
    assert_eq!(found.ignored, [""; 0]);
    assert_eq!(format_real_servers(Ok(found)), ["10.0.0.1:80 2"]);
}

#[tokio::test]
async fn connection_is_closed_after_each_poll() {
    let server = MockNameServer::start_with(WITH_TCP).await;
    server.set_records(vec![a_record("web.example.", 1)]);
    let mut source = source_with(&[&server]);
    for _ in 0..2 {
        assert_eq!(format_real_servers(source.snapshot().await), ["10.0.0.1:80 2"]);
        timeout(Duration::from_secs(5), server.connections.closed()).await.unwrap();
    }
}
