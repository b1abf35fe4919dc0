//! Each kind of health check, against real servers.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use lvsmesh_tests::ctl::Status;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, RS_1, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::peers::{HealthServer, MailServer, NameServer, Nginx};
use lvsmesh_tests::pki::CertificateAuthority;
use lvsmesh_tests::{Fleet, eventually, link, timing};

/// Commands that health checks may run, for `agent.toml`.
const COMMANDS: &str = r#"[checks.commands]
well = ["/bin/sh", "-c", "test \"$*\" = '192.168.3.10 80'", "well"]
ill = ["/bin/sh", "-c", "echo $1 is ill; exit 3", "ill"]
endless = ["/bin/sh", "-c", "yes"]
"#;

/// Port, health check, and the expected failure reason, which is empty if the check passes. `FILES` is replaced by a
/// test directory.
const CHECKS: [(u16, &str, &str); 41] = [
    (80, "{ kind: http, path: /up, body: ^all is }", ""),
    (80, "{ kind: http, path: /up, body: ^none is }", "does not match `check.body`"),
    (80, "{ kind: http, path: /down }", "/down returned HTTP 503 Service Unavailable"),
    (80, "{ kind: http, path: /down, status: [500-599] }", ""),
    (88, "{ kind: http, http2: true, path: /up, body: ^all is }", ""),
    (88, "{ kind: http, http2: true, path: /down }", "/down returned HTTP 503"),
    (80, "{ kind: http, http2: true, path: /up }", "no HTTP/2 response"),
    (443, "{ kind: https, http2: true, path: /down, host: lvsmesh }", "/down returned HTTP 503"),
    (443, "{ kind: https, path: /up, verify: false }", ""),
    (443, "{ kind: https, path: /up, host: lvsmesh }", ""),
    (443, "{ kind: https, path: /up }", "its certificate is for another name"),
    (444, "{ kind: https, path: /up, host: lvsmesh }", "its certificate has expired"),
    (445, "{ kind: tls, host: lvsmesh }", "not signed by a trusted CA"),
    (445, "{ kind: tls, verify: false }", ""),
    (80, "[{ kind: http, path: /up }, { kind: tcp, port: 443 }]", ""),
    (
        80,
        "[{ kind: http, path: /up }, { kind: http, path: /down }]",
        "health check failed: http: http://",
    ),
    (443, "{ kind: tls, port: 80, verify: false }", "TLS with 192.168.3.10:80: "),
    (53, "{ kind: dns, name: www.lab.test, record: aaaa }", ""),
    (53, "{ kind: dns, name: nobody.lab.test }", "nobody.lab.test. SOA: Non-Existent Domain"),
    (53, "{ kind: dns }", "for . SOA: Query Refused"),
    // A DNS query for the root's SOA record, and a reply with the same ID.
    (
        53,
        "{ kind: udp, payload: '0x0a0b 0000 0001 0000 0000 0000 00 0006 0001', reply: '0x0a0b 8X' }",
        "",
    ),
    (53, "{ kind: udp }", ""),
    (54, "{ kind: udp }", "a datagram to 192.168.3.10:54: Connection refused"),
    (9051, "{ kind: grpc }", ""),
    (9051, "{ kind: grpc, service: shop.Orders }", "shop.Orders at 192.168.3.10:9051: NOT_SERVING"),
    (9052, "{ kind: grpcs, verify: false }", ""),
    (9051, "{ kind: grpcs, verify: false }", "TLS with 192.168.3.10:9051: "),
    (1, "{ kind: ping }", ""),
    (80, "{ kind: command, command: well }", ""),
    (80, "{ kind: command, command: ill }", "`ill`: exit status: 3: 192.168.3.10 is ill"),
    (80, "{ kind: command, command: endless, timeout: 1s }", "`endless`: no response within 1s"),
    (80, "{ kind: file, file: FILES/in }", ""),
    (80, "{ kind: file, file: FILES/out }", "/out contains 1"),
    (25, "{ kind: smtp }", ""),
    (80, "{ kind: smtp }", "SMTP with 192.168.3.10:80: "),
    (80, "{ kind: http, path: /up, body: ^all is, through: vip }", ""),
    (443, "{ kind: https, path: /up, verify: false, through: vip }", ""),
    (25, "{ kind: smtp, through: vip }", ""),
    (9051, "{ kind: grpc, through: vip }", ""),
    (9052, "{ kind: grpcs, verify: false, through: vip }", ""),
    (
        54,
        "{ kind: tcp, through: vip }",
        "through the VIP: connecting to 192.168.3.100:54: Connection refused",
    ),
];

#[test]
fn each_health_check_kind_reports_the_expected_result() {
    let options =
        Options { trust_fleet_ca: true, extra_config: COMMANDS.to_owned(), ..Options::default() };
    let fleet = Fleet::start_on(reference_lab(), &options);
    let client = fleet.client();
    let directory = fleet.lab.directory(&client.name);
    let certificate = fleet.ca.issue_node(&directory, "web-server");
    let expired = fleet.ca.issue_node_with_lifetime(&directory, "old-server", Duration::ZERO);
    let foreign = CertificateAuthority::new("elsewhere").issue_node(&directory, "foreign-server");
    let others = [(444, &expired), (445, &foreign)];
    let _nginx = Nginx::start_with_tls_ports(&fleet.lab, client, &certificate, &others);
    let _bind = NameServer::start(&fleet.lab, client, "www IN A 192.0.2.1");
    let _grpc = HealthServer::start(&fleet.lab, client, &certificate);
    let _mail = MailServer::start(&fleet.lab, client, None);

    let files = fleet.lab.directory("files");
    for (name, contents) in [("in", "0\n"), ("out", "1\n")] {
        std::fs::write(files.join(name), contents).unwrap();
    }

    // The real server accepts traffic for the VIP, but does not answer ARP for it.
    client.namespace.run_inside(|| {
        for (name, value) in [("arp_ignore", "1"), ("arp_announce", "2")] {
            std::fs::write(format!("/proc/sys/net/ipv4/conf/all/{name}"), value).unwrap();
        }
    });
    link::add_address(&client.namespace, "lo", VIP);

    let mut pools_and_services = String::from("pools:\n");
    for (number, (port, check, _)) in CHECKS.iter().enumerate() {
        let check = check.replace(" }", ", interval: 500ms, retries: 0 }");
        let check = check.replace("FILES", &files.display().to_string());
        pools_and_services += &format!(
            "  - {{ name: p{number}, new_servers: down, real_servers: [{{ address: {}, port: {port} }}], check: {check} }}\n",
            CLIENT.1
        );
    }
    pools_and_services += "services:\n";
    for (number, (port, check, _)) in CHECKS.iter().enumerate() {
        let (port, forwarding) = match check.contains("through") {
            true => (usize::from(*port), "dr"),
            false => (8000 + number, "nat"),
        };
        pools_and_services += &format!(
            "  - {{ name: s{number}, vip: web, port: {port}, forwarding: {forwarding}, pool: p{number} }}\n"
        );
    }
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });

    let mut failures = vec!["no status".to_owned()];
    let matched = timing::poll_until(Duration::from_secs(30), || {
        failures = unexpected_check_results(&fleet.ctl.status()?);
        failures.is_empty().then_some(())
    });
    assert!(matched.is_some(), "{failures:#?}");
}

/// Describes each entry of [`CHECKS`] for which the status has an unexpected result.
fn unexpected_check_results(status: &Status) -> Vec<String> {
    let mismatch = |(number, (port, check, expected)): (usize, &(u16, &str, &str))| {
        let service = status.services.iter().find(|it| it.name == format!("s{number}"));
        let reason = service.and_then(|it| it.real_servers.first()).map(|it| it.reason.as_str());
        let is_expected =
            reason.is_some_and(|it| it.contains(expected) && it.is_empty() == expected.is_empty());
        (!is_expected)
            .then(|| format!("port {port}, {check}: expected {expected:?}, found {reason:?}"))
    };
    CHECKS.iter().enumerate().filter_map(mismatch).collect()
}

/// The value of `check.by`, and the expected failure reasons on ports 81 and 82. Port 81 returns 200 only to the real
/// server itself, and port 82 only to other hosts.
const CHECK_BY_CASES: [(&str, &str, &str); 3] = [
    ("director", "http://192.168.3.3:81/ returned HTTP 503", ""),
    ("agent", "", "its agent: http://192.168.3.3:82/ returned HTTP 503"),
    (
        "both",
        "http: http://192.168.3.3:81/ returned HTTP 503",
        "http: its agent: http://192.168.3.3:82/ returned HTTP 503",
    ),
];

/// Serves HTTP until the process exits. Returns 200 only to local clients if `local_only`, otherwise only to remote
/// clients.
fn serve_http(listener: &TcpListener, local_only: bool) {
    for connection in listener.incoming() {
        let answered = connection.and_then(|mut connection| {
            let is_local = connection.peer_addr()?.ip() == connection.local_addr()?.ip();
            let status = if is_local == local_only { "200 OK" } else { "503 Service Unavailable" };
            let _length = connection.read(&mut [0; 1024])?;
            write!(connection, "HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n")
        });
        // An error means that the client has disconnected.
        drop(answered);
    }
}

#[test]
fn check_by_setting_selects_which_nodes_probes_decide_real_server_health() {
    let fleet = Fleet::start();
    for (port, local_only) in [(81, true), (82, false)] {
        let listen = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, port));
        let listener = fleet.lab.node(RS_1.0).namespace.run_inside(listen).unwrap();
        std::thread::spawn(move || serve_http(&listener, local_only));
    }

    // Define no service, because without IPVS a service would make the real server's node the leader.
    let mut pools_and_services = String::from("pools:\n");
    let mut expected = Vec::new();
    for (by, local_only_error, remote_only_error) in CHECK_BY_CASES {
        for (port, fault) in [(81, local_only_error), (82, remote_only_error)] {
            let name = format!("{by}-{port}");
            let endpoint = format!("{}:{}", RS_1.1, 8000 + expected.len());
            let (address, server_port) = endpoint.split_once(':').unwrap();
            pools_and_services += &format!(
                "  - {{ name: {name}, new_servers: down, real_servers: [{{ address: {address}, port: {server_port} }}], check: {{ kind: http, port: {port}, by: {by}, interval: 500ms, retries: 0, timeout: 5s }} }}\n",
            );
            expected.push((name, endpoint, fault));
        }
    }
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    fleet.wait_until_held_by(LVS_1.0);
    let is_up = |name: &str, endpoint: &str| {
        let metrics = fleet.metrics(LVS_1.0);
        let series =
            format!("lvsmesh_real_server_up{{pool=\"{name}\",real_server=\"{endpoint}\"}}");
        let mut values = metrics.lines().filter_map(|line| line.strip_prefix(&series));
        values.any(|value| value.trim().parse() == Ok(1.0))
    };
    let was_down = |name: &str, endpoint: &str, fault: &str| {
        let event = format!("real server {endpoint} of pool {name} is down: {fault}");
        fleet.ctl.run(&["events", "-n", "0"]).out.contains(&event)
    };
    eventually("each pool believes whom it should", Duration::from_secs(30), || {
        let is_expected = |(name, endpoint, fault): &(String, String, &str)| match *fault {
            "" => is_up(name, endpoint),
            fault => !is_up(name, endpoint) && was_down(name, endpoint, fault),
        };
        expected.iter().all(is_expected).then_some(())
    });

    // An unreachable real server fails the checks by its own agent too.
    fleet.lab.cut_off(RS_1.0);
    eventually("it is down for all", Duration::from_secs(60), || {
        let all_down = expected.iter().all(|(name, endpoint, _)| !is_up(name, endpoint));
        let (name, endpoint, _) = &expected[2];
        (all_down && was_down(name, endpoint, "its agent")).then_some(())
    });
}
