//! The web UI's timeline and its views of the past, in a real browser.

use std::time::Duration;

use lvsmesh_tests::browser::{Browser, Key};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::eventually;
use lvsmesh_tests::pages::WebServer;

use super::web_ui_on_call::{document, log_in, start_pair};

const A: &str = LVS_1.0;
/// The director whose web UI the browser shows.
const B: &str = LVS_2.0;

fn with_servers() -> String {
    let servers = [RS_1.1, CLIENT.1].map(|address| format!("{{address: {address}, port: 5432}}"));
    let pools_and_services = format!(
        "pools: [{{name: db, real_servers: [{}], check: {{kind: tcp, interval: 1s, retries: 0}}}}]
services: [{{name: db, vip: web, port: 5432, pool: db, probe: false}}]
",
        servers.join(", ")
    );
    Document { pools_and_services, ..document() }.to_yaml()
}

#[test]
fn web_ui_shows_of_the_past_only_what_was_recorded() {
    let (mut fleet, [_tracked_on_a, tracked_on_b]) = start_pair();
    let [failing, _lasting] =
        [RS_1, CLIENT].map(|(name, _)| WebServer::start(fleet.lab.node(name), 5432));
    let run = |arguments: &[&str]| drop(fleet.ctl.run(arguments).expect_success());
    let _both = fleet.ctl.apply(&with_servers(), &[]).expect_success();
    let browser = Browser::start(&fleet.lab, fleet.client());
    log_in(&fleet, &browser, B);

    // Each of these conditions has ended when the browser looks at it.
    let [failed, forced] = [RS_1.1, CLIENT.1].map(|address| format!("{address}:5432"));
    run(&["override", &forced, "--down"]);
    browser.wait_for(&format!("[data-at='{forced}'] .load"), &["forced down"]);
    run(&["override", &forced, "--clear"]);
    drop(failing);
    browser.wait_for("#events", &["of pool db is down"]);
    let message = "x".repeat(150);
    let _none = fleet.ctl.apply(&document().to_yaml(), &["-m", &message]).expect_success();
    browser.wait_for("#seen", &[&message]);
    browser.resize(390, 844);
    assert_eq!(browser.run_script("return document.documentElement.scrollWidth"), 390);
    browser.resize(1280, 900);

    browser.show_past("of pool db is down");
    browser.wait_for(&format!("[data-at='{failed}']"), &["down", "refused"]);
    browser.wait_for(&format!("[data-at='{forced}']"), &["unknown"]);
    assert!(!browser.text_of("#services").contains("serving"), "{}", browser.text());
    assert_eq!(browser.accessibility_violations(), [""; 0]);
    browser.save_screenshot("past-1280");
    browser.show_past("--down");
    browser.wait_for(&format!("[data-at='{forced}']"), &["forced down by operator/ops"]);
    browser.press(Key::Escape);

    // Without services, a director needs no IPVS to hold the VIPs.
    fleet.ctl.fail_over(&["--to", A]);
    browser.wait_for("#word .good", &["Serving."]);
    run(&["drain", "--director", B]);
    run(&["undrain", "--director", B]);
    drop(tracked_on_b);
    browser.wait_for("#events [data-kind=tracking-failed]", &[B]);
    let _tracked_on_b = WebServer::start(fleet.lab.node(B), 80);
    browser.wait_for("#events [data-kind=tracking-recovered]", &[B]);
    browser.show_past(&format!("director {B} is drained"));
    assert_eq!(browser.director_states(), [format!("{A} holder"), format!("{B} drained")]);
    browser.show_past(&format!("director {B}: "));
    assert_eq!(browser.director_states(), [format!("{A} holder"), format!("{B} tracking failed")]);
    browser.press(Key::Escape);

    // The survivor of a pair cannot commit its takeover.
    fleet.lab.cut_off(A);
    fleet.kill(A);
    browser.show_past(&format!("moved from {A} to {B}: {A} is unreachable"));
    assert_eq!(browser.director_states(), [format!("{A} unreachable"), format!("{B} holder")]);
    browser.press(Key::Escape);

    // The keyboard's focus stays on the event, whose time has a zone.
    drop(browser.run_script("document.querySelector('#events button').focus()"));
    browser.press(Key::Enter);
    browser.wait_for("#then", &["This was the fleet at"]);
    assert!(browser.text_of("#events button:focus").ends_with(" UTC"));
    browser.press(Key::Escape);
    let axis_end = || browser.run_script("return document.getElementById('moment').max");
    for _ in 0..2 {
        let before = axis_end();
        eventually("the axis advances", Duration::from_secs(30), || {
            (axis_end() != before).then_some(())
        });
    }
}
