//! What a check decides reaches the kernel: a real server that fails keeps its place, and one that is back begins with little.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::pages::{HttpClient, WebServer};
use lvsmesh_tests::reference::{HTTP_SERVICE, ReferenceDeployment, http_timeout};
use lvsmesh_tests::{Fleet, Lab, eventually, link, scaled};

/// A real server on which nobody installed an agent.
const BARE: (&str, Ipv4Addr) = ("bare", Ipv4Addr::new(192, 168, 3, 4));

/// What the check of the reference deployment takes at most to notice that nobody answers.
const BOUND: Duration = Duration::from_millis(2700);

/// The weight of `rs-1` in a director's kernel.
fn weight(fleet: &Fleet, director: &str) -> Option<u32> {
    let table = fleet.ctl.run(&["ipvs", "list", "--node", director]).out;
    let line = table.lines().find(|line| line.contains("192.168.3.3:80"))?;
    line.split_whitespace().nth(3)?.parse().ok()
}

#[test]
fn a_program_gives_the_weight_on_every_director() {
    Lab::require_ipvs();
    let lab = reference_lab();
    let file = lab.directory("files").join("status");
    let exits = |status: &str| std::fs::write(&file, status).unwrap();
    let more = format!(
        "[checks]\nuser = 'root'\ncommands.load = ['/bin/sh', '-c', 'read n <$0; exit $n', {file:?}]\n"
    );
    let fleet = Fleet::start_on(
        lab,
        &Options { dedicated_directors: true, extra_config: more, ..Options::default() },
    );
    let apply = |by: &str| {
        let document = Document::reference("0s");
        let check = format!("kind: command, command: load, dynamic: true, by: {by}");
        fleet.apply(&Document {
            pools_and_services: document.pools_and_services.replace("kind: tcp", &check),
            ..document
        });
    };
    for (by, status, expected) in [
        ("director", "12", Some(10)),
        ("director", "0", Some(3)),
        ("director", "1", None),
        ("agent", "7", Some(5)),
    ] {
        exits(status);
        apply(by);
        eventually(&format!("status {status} gives {expected:?}"), Duration::from_secs(20), || {
            [LVS_1.0, LVS_2.0].iter().all(|name| weight(&fleet, name) == expected).then_some(())
        });
    }
    let said = fleet.ctl.run(&["explain", "web", RS_1.0]).out;
    assert!(said.contains("5, from the exit status of its health check"), "{said}");
}

#[test]
fn a_real_server_that_fails_has_weight_0_and_gets_its_weight_back_in_steps() {
    let mut running = ReferenceDeployment::start();
    let document = Document::reference("0s");
    let more = "    on_failure: drain\n    slow_start: 30s\n    check:";
    let pools_and_services = document.pools_and_services.replacen("    check:", more, 1);
    assert_ne!(pools_and_services, document.pools_and_services, "its pool has a check");
    running.fleet.apply(&Document { pools_and_services, ..document });
    let _served = running.wait_until_ready();
    running.fleet.wait_until_held_by(LVS_1.0);

    let until = |running: &ReferenceDeployment, what: &str, holds: &dyn Fn(u32) -> bool| {
        eventually(what, Duration::from_secs(60), || {
            weight(&running.fleet, LVS_1.0).filter(|it| holds(*it))
        })
    };
    // Ten times what the document says, so that there are tenths of it.
    until(&running, "the whole weight", &|weight| weight == 30);
    drop(running.web_servers.remove(RS_1.0));
    until(&running, "no new connections", &|weight| weight == 0);
    let back = WebServer::start(running.fleet.lab.node(RS_1.0), 80);
    running.web_servers.insert(RS_1.0.to_owned(), back);
    until(&running, "a part of the weight", &|weight| (1..30).contains(&weight));
    until(&running, "the whole weight again", &|weight| weight == 30);
}

#[test]
fn a_vip_that_is_missing_on_lo_is_found_without_an_agent() {
    Lab::require_ipvs();
    let options = Options { without_witness: true, ..Options::default() };
    let fleet = Fleet::start_on(Lab::new(&[LVS_1, LVS_2, CLIENT, BARE]), &options);
    let bare = fleet.lab.node(BARE.0);
    bare.namespace.run_inside(|| {
        for (name, value) in [("arp_ignore", "1"), ("arp_announce", "2")] {
            std::fs::write(format!("/proc/sys/net/ipv4/conf/all/{name}"), value).unwrap();
        }
    });
    link::add_address(&bare.namespace, "lo", VIP);
    let _pages = [BARE.0, LVS_2.0].map(|name| WebServer::start(fleet.lab.node(name), 80));
    let document = Document::reference("0s");
    let rest = document.pools_and_services.replace(&RS_1.1.to_string(), &BARE.1.to_string());
    let pools_and_services = rest.replace("kind: tcp", "kind: http, through: vip");
    assert!(
        pools_and_services.contains("through: vip")
            && pools_and_services.contains(&BARE.1.to_string())
    );
    fleet.apply(&Document { pools_and_services, ..document });
    fleet.wait_until_held_by(LVS_1.0);

    let client = HttpClient::start(
        fleet.client(),
        HTTP_SERVICE,
        scaled(Duration::from_millis(20)),
        http_timeout(),
    );
    // Whose the last pages are, and that none was missing among them.
    let served = |by: &[&str]| {
        eventually(&format!("pages come from {by:?}"), Duration::from_secs(60), || {
            let requests = client.requests();
            let last = requests.get(requests.len().checked_sub(40)?..)?;
            let seen =
                |name: &&str| last.iter().any(|request| request.result.as_deref() == Ok(*name));
            let all = last.iter().all(|request| request.result.is_ok());
            (all && [BARE.0, LVS_2.0].iter().all(|name| seen(name) == by.contains(name)))
                .then_some(())
        });
    };
    served(&[BARE.0, LVS_2.0]);
    link::delete_address(&bare.namespace, "lo", VIP);
    let deleted = Instant::now();
    served(&[LVS_2.0]);
    let lost = client.requests().into_iter().filter(|request| request.result.is_err());
    let late = lost.filter(|request| request.started_at > deleted + scaled(BOUND * 2));
    assert_eq!(late.count(), 0, "its check has noticed by then");
    let said = fleet.ctl.run(&["status"]).out;
    assert!(said.contains("through the VIP: http://192.168.3.100:80/: no response"), "{said}");
    let back = Instant::now();
    link::add_address(&bare.namespace, "lo", VIP);
    served(&[BARE.0, LVS_2.0]);
    let lost = client.requests().into_iter().filter(|request| request.result.is_err());
    assert_eq!(
        lost.filter(|request| request.started_at > back).count(),
        0,
        "it came back in order"
    );
}
