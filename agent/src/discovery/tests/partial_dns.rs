//! Tests that a DNS answer which may be truncated, or is a subset, removes no server.

use super::*;

/// Returns A records of a name so short that they stay small although the mock compresses only the first.
fn records(count: u16) -> Vec<Record> {
    let record = |number: u16| {
        let [high, low] = number.to_be_bytes();
        Record::from_rdata(dns_name("a."), 60, RData::A(A::new(10, 0, high, low)))
    };
    (1..=count).map(record).collect()
}

async fn start(supports_tcp: bool) -> (MockNameServer, Dns) {
    let options = ServerOptions { supports_tcp, ..ServerOptions::default() };
    let server = MockNameServer::start_with(options).await;
    let source = Dns::new(&dns_source(server.address, DnsRecord::A, "a"));
    (server, source)
}

/// Publishes `count` records, and returns the number of real servers in the next snapshot.
async fn poll(server: &MockNameServer, source: &mut Dns, count: u16) -> usize {
    server.set_records(records(count));
    source.snapshot().await.unwrap().real_servers.len()
}

#[tokio::test]
async fn after_tcp_has_worked_only_the_tenth_udp_answer_removes_a_server() {
    let (server, mut source) = start(true).await;
    assert_eq!(poll(&server, &mut source, 3).await, 3);
    *server.records.lock().unwrap() = None;
    source.snapshot().await.unwrap_err();
    server.ignores_tcp.store(true, Ordering::Relaxed);
    for _ in 0..9 {
        assert_eq!(poll(&server, &mut source, 2).await, 3);
    }
    assert_eq!(poll(&server, &mut source, 2).await, 2);
}

#[tokio::test]
async fn tcp_is_used_again_when_it_recovers() {
    let options =
        ServerOptions { supports_tcp: true, max_edns_answers: Some(2), ..ServerOptions::default() };
    let server = MockNameServer::start_with(options).await;
    let mut source = Dns::new(&dns_source(server.address, DnsRecord::A, "a"));
    server.ignores_tcp.store(true, Ordering::Relaxed);
    assert_eq!(poll(&server, &mut source, 3).await, 2);
    server.ignores_tcp.store(false, Ordering::Relaxed);
    let recovery = async {
        while poll(&server, &mut source, 3).await < 3 {
            source.wait_until_due().await;
        }
    };
    timeout(Duration::from_secs(20), recovery).await.unwrap();
    assert_eq!(poll(&server, &mut source, 1).await, 1);
}

#[tokio::test]
async fn site_without_tcp_follows_udp_and_does_not_wait_for_tcp() {
    let (server, mut source) = start(true).await;
    server.ignores_tcp.store(true, Ordering::Relaxed);
    assert_eq!(poll(&server, &mut source, 20).await, 20);
    // Waiting for TCP would take at least 2 s for each poll.
    let polls = async {
        for count in (1..20).rev() {
            assert_eq!(poll(&server, &mut source, count).await, usize::from(count));
        }
    };
    timeout(Duration::from_secs(30), polls).await.unwrap();
}

#[tokio::test]
async fn new_leader_keeps_the_pool_if_its_first_answer_comes_over_udp() {
    let (server, source) = start(false).await;
    let servers = [1, 2].map(|host| RealServer::new([10, 0, 0, host].into(), 80, 2));
    let last = lvsmesh_core::discovery::merge_discovery_result("web", Ok(servers.into()), None);
    let mut source = source.with_recent_answers(RecentAnswers::from_pool(&last));
    assert_eq!(poll(&server, &mut source, 1).await, 2);
    assert_eq!(poll(&server, &mut source, 1).await, 1);
}

#[tokio::test]
async fn answer_that_nearly_fills_its_message_removes_no_server() {
    for (supports_tcp, full, complete) in [(false, 230, 200), (true, 3100, 3000)] {
        let (server, mut source) = start(supports_tcp).await;
        poll(&server, &mut source, full + 1).await;
        assert_eq!(poll(&server, &mut source, full).await, usize::from(full + 1));
        assert_eq!(poll(&server, &mut source, complete).await, usize::from(complete));
    }
}

#[tokio::test]
async fn subsets_over_tcp_remove_no_server_and_the_pool_says_why() {
    let options =
        ServerOptions { supports_tcp: true, rotating_subset: Some(8), ..ServerOptions::default() };
    let server = MockNameServer::start_with(options).await;
    server.set_records(records(20));
    let mut source = Dns::new(&dns_source(server.address, DnsRecord::A, "a"));
    let mut sizes = Vec::new();
    for _ in 0..50 {
        sizes.push(source.snapshot().await.unwrap().real_servers.len());
    }
    assert!(sizes.is_sorted() && sizes[2] == 20, "{sizes:?}");
    assert!(source.snapshot().await.unwrap().ignored[0].contains("enable_truncate"));
}

#[tokio::test]
async fn duplicate_srv_records_yield_the_same_weight_in_any_order() {
    let server = MockNameServer::start().await;
    let mut source = Dns::new(&dns_source(server.address, DnsRecord::Srv, "_web._tcp.example"));
    let mut records = vec![
        srv_record(0, 2, 80, "a.example."),
        srv_record(0, 5, 80, "b.example."),
        a_record("a.example.", 1),
        a_record("b.example.", 1),
    ];
    for _ in 0..2 {
        records.reverse();
        server.set_records(records.clone());
        assert_eq!(format_real_servers(source.snapshot().await), ["10.0.0.1:80 2"]);
    }
}
