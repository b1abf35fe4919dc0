//! Real servers are checked by what they answer.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use lvsmesh_tests::ctl::Status;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, RS_1, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::peers::{HealthServer, MailServer, NameServer, Nginx};
use lvsmesh_tests::pki::CertificateAuthority;
use lvsmesh_tests::{Fleet, eventually, link, pace};

/// Programs that checks may run.
const COMMANDS: &str = r#"[checks.commands]
well = ["/bin/sh", "-c", "test \"$*\" = '192.168.3.10 80'", "well"]
ill = ["/bin/sh", "-c", "echo $1 is ill; exit 3", "ill"]
endless = ["/bin/sh", "-c", "yes"]
"#;

/// Port, what is asked of one machine there, and what its status says then; nothing where all is well. `FILES`: a directory with files.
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
    // A question for the root's SOA record, and an answer with the same id.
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
fn real_servers_are_up_or_down_for_each_pool_by_what_that_pool_asks() {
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
    for (name, says) in [("in", "0\n"), ("out", "1\n")] {
        std::fs::write(files.join(name), says).unwrap();
    }

    // Its own kernel takes what comes for the VIP, and says nothing of it.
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

    let mut wrong = vec!["no status".to_owned()];
    let agreed = pace::poll_until(Duration::from_secs(30), || {
        wrong = mismatches(&fleet.ctl.status()?);
        wrong.is_empty().then_some(())
    });
    assert!(agreed.is_some(), "{wrong:#?}");
}

/// The entries of [`CHECKS`] for which the status gives another result.
fn mismatches(status: &Status) -> Vec<String> {
    let mismatch = |(number, (port, check, fault)): (usize, &(u16, &str, &str))| {
        let service = status.services.iter().find(|it| it.name == format!("s{number}"));
        let reason = service.and_then(|it| it.real_servers.first()).map(|it| it.reason.as_str());
        let right =
            reason.is_some_and(|it| it.contains(fault) && it.is_empty() == fault.is_empty());
        (!right).then(|| format!("port {port}, {check}: expected {fault:?}, found {reason:?}"))
    };
    CHECKS.iter().enumerate().filter_map(mismatch).collect()
}

/// Who probes, and what is wrong with a page that the real server shows itself alone, at port 81, and with one that it shows all others alone, at port 82.
const WORDS: [(&str, &str, &str); 3] = [
    ("director", "http://192.168.3.3:81/ returned HTTP 503", ""),
    ("agent", "", "its agent: http://192.168.3.3:82/ returned HTTP 503"),
    (
        "both",
        "http: http://192.168.3.3:81/ returned HTTP 503",
        "http: its agent: http://192.168.3.3:82/ returned HTTP 503",
    ),
];

/// Ends with the program.
fn show(listener: &TcpListener, to_itself: bool) {
    for connection in listener.incoming() {
        let answered = connection.and_then(|mut connection| {
            let itself = connection.peer_addr()?.ip() == connection.local_addr()?.ip();
            let status = if itself == to_itself { "200 OK" } else { "503 Service Unavailable" };
            let _length = connection.read(&mut [0; 1024])?;
            write!(connection, "HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n")
        });
        // Whoever has asked is gone.
        drop(answered);
    }
}

#[test]
fn a_real_server_is_up_if_those_say_so_whose_word_counts() {
    let fleet = Fleet::start();
    for (port, to_itself) in [(81, true), (82, false)] {
        let listen = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, port));
        let listener = fleet.lab.node(RS_1.0).namespace.run_inside(listen).unwrap();
        std::thread::spawn(move || show(&listener, to_itself));
    }

    // Where the kernel has no IPVS, a service would have the real server's own machine lead.
    let mut pools_and_services = String::from("pools:\n");
    let mut expected = Vec::new();
    for (by, hears_itself, hears_others) in WORDS {
        for (port, fault) in [(81, hears_itself), (82, hears_others)] {
            let name = format!("{by}-{port}");
            let at = format!("{}:{}", RS_1.1, 8000 + expected.len());
            let (address, own) = at.split_once(':').unwrap();
            pools_and_services += &format!(
                "  - {{ name: {name}, new_servers: down, real_servers: [{{ address: {address}, port: {own} }}], check: {{ kind: http, port: {port}, by: {by}, interval: 500ms, retries: 0, timeout: 5s }} }}\n",
            );
            expected.push((name, at, fault));
        }
    }
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    fleet.wait_until_held_by(LVS_1.0);
    let is_up = |name: &str, at: &str| {
        let page = fleet.metrics(LVS_1.0);
        let series = format!("lvsmesh_real_server_up{{pool=\"{name}\",real_server=\"{at}\"}}");
        let mut values = page.lines().filter_map(|line| line.strip_prefix(&series));
        values.any(|value| value.trim().parse() == Ok(1.0))
    };
    let was_down = |name: &str, at: &str, fault: &str| {
        let told = format!("real server {at} of pool {name} is down: {fault}");
        fleet.ctl.run(&["events", "-n", "0"]).out.contains(&told)
    };
    eventually("each pool believes whom it should", Duration::from_secs(30), || {
        let right = |(name, at, fault): &(String, String, &str)| match *fault {
            "" => is_up(name, at),
            fault => !is_up(name, at) && was_down(name, at, fault),
        };
        expected.iter().all(right).then_some(())
    });

    // A dead machine says nothing for itself.
    fleet.lab.cut_off(RS_1.0);
    eventually("it is down for all", Duration::from_secs(60), || {
        let none = expected.iter().all(|(name, at, _)| !is_up(name, at));
        let (name, at, _) = &expected[2];
        (none && was_down(name, at, "its agent")).then_some(())
    });
}
