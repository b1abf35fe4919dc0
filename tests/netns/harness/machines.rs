//! Self-tests of the lab's fault injection and measuring tools.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use lvsmesh_tests::capture::Frame;
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, VIP};
use lvsmesh_tests::monitor::{Event, Monitor};
use lvsmesh_tests::pages::{HttpClient, WebServer, fetch_server_name};
use lvsmesh_tests::peers::{Keepalived, NameServer};
use lvsmesh_tests::probe::{ArpProber, Echo, Prober};
use lvsmesh_tests::{Lab, eventually, link};

#[test]
fn cutting_a_link_stops_replies_and_restoring_it_resumes_them() {
    let lab = Lab::new(&[LVS_1, CLIENT]);
    let _echo = Echo::start(lab.node(LVS_1.0));
    let prober = Prober::start(lab.node(CLIENT.0), LVS_1.1);
    let max_age = Duration::from_millis(100);
    let answers = || prober.current_responder(max_age).filter(|name| name == LVS_1.0);
    eventually("the machine answers", Duration::from_secs(5), answers);

    let cut_at = Instant::now();
    lab.cut_off(LVS_1.0);
    eventually("the machine is silent", Duration::from_secs(5), || {
        answers().is_none().then_some(())
    });
    lab.reconnect(LVS_1.0);
    eventually("the machine answers again", Duration::from_secs(5), answers);

    let silence = prober.longest_outage(cut_at).expect("there were answers before and after");
    assert!(
        silence.duration >= max_age,
        "the silence of {silence:?} lasted at least as long as it took to see it"
    );
}

#[test]
fn capture_detects_two_machines_answering_for_one_address() {
    let lab = Lab::new(&[LVS_1, LVS_2, CLIENT]).allow_double_answers(&[LVS_1.0, LVS_2.0]);
    let capture = lab.start_capture();
    link::add_address(&lab.node(LVS_1.0).namespace, "eth0", VIP);
    let _prober = ArpProber::start(lab.node(CLIENT.0), VIP, Duration::from_millis(10));
    eventually("the first machine answers", Duration::from_secs(5), || {
        capture
            .responder_runs(VIP)
            .iter()
            .any(|(node, count)| node == LVS_1.0 && *count > 5)
            .then_some(())
    });
    assert_eq!(capture.double_answers(VIP), [], "one machine alone has the address");

    link::add_address(&lab.node(LVS_2.0).namespace, "eth0", VIP);
    let double_answer = eventually("both are caught", Duration::from_secs(5), || {
        capture.double_answers(VIP).into_iter().next()
    });
    assert!(
        double_answer.1.contains(&LVS_1.0.to_owned())
            && double_answer.1.contains(&LVS_2.0.to_owned()),
        "{double_answer:?}"
    );
}

#[test]
fn monitor_separates_vip_events_from_other_changes() {
    let lab = Lab::new(&[LVS_1]);
    let node = &lab.node(LVS_1.0).namespace;
    let monitor = Monitor::start(node);
    link::add_address(node, "eth0", VIP);
    link::delete_address(node, "eth0", VIP);
    eventually("both changes are seen", Duration::from_secs(5), || {
        let events = monitor.events();
        (events.contains(&Event::Added(VIP)) && events.contains(&Event::Removed(VIP))).then_some(())
    });
    assert_eq!(monitor.events_excluding(VIP), []);
    link::add_address(node, "lo", LVS_2.1);
    eventually("a change that is none of the address's", Duration::from_secs(5), || {
        (!monitor.events_excluding(VIP).is_empty()).then_some(())
    });
}

#[test]
fn http_response_names_the_machine_that_served_it() {
    let lab = Lab::new(&[LVS_1, CLIENT]);
    let address = SocketAddr::from((LVS_1.1, 80));
    let server = WebServer::start(lab.node(LVS_1.0), 80);
    let timeout = Duration::from_secs(2);
    let response = lab.node(CLIENT.0).namespace.run_inside(|| fetch_server_name(address, timeout));
    assert_eq!(response.expect("the page is served"), LVS_1.0);

    let client = HttpClient::start(lab.node(CLIENT.0), address, Duration::from_millis(5), timeout);
    eventually("requests are answered", Duration::from_secs(5), || {
        (client.requests().len() > 10).then_some(())
    });
    drop(server);
    eventually("requests are refused", Duration::from_secs(5), || {
        client.requests().last().is_some_and(|request| request.result.is_err()).then_some(())
    });
}

#[test]
fn a_lone_keepalived_becomes_master_and_its_adverts_are_seen() {
    let lab = Lab::new(&[LVS_1]);
    let capture = lab.start_capture();
    let keepalived = Keepalived::start_backup(&lab, lab.node(LVS_1.0), 3, "0.1", &[VIP.into()]);
    keepalived.wait_for_state("MASTER", Duration::from_secs(20));
    eventually("an advert is seen", Duration::from_secs(5), || {
        let expected = Frame::Advert { version: 3, vrid: 51, priority: 100 };
        capture
            .recent_adverts(Duration::from_secs(5))
            .iter()
            .any(|seen| seen.frame == expected)
            .then_some(())
    });
}

#[test]
fn name_server_publishes_updates_and_restarts() {
    let lab = Lab::new(&[CLIENT]);
    let mut server = NameServer::start(&lab, lab.node(CLIENT.0), "web IN A 192.168.3.3");
    server.publish("web IN A 192.168.3.4");
    server.kill();
    server.start_again(lab.node(CLIENT.0));
}
