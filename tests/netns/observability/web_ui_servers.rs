//! Failing real servers that the web UI could overlook, in a real browser.

use lvsmesh_tests::browser::{Browser, Key};
use lvsmesh_tests::document::{CLIENT, Document, LVS_2, RS_1};
use lvsmesh_tests::pages::WebServer;

use super::web_ui_on_call::{check_and_save, document, log_in, start_pair, type_filter};

#[test]
fn web_ui_shows_a_failing_server_that_gets_traffic_and_a_failed_sorry_server_on_standby() {
    let (fleet, _servers) = start_pair();
    let mut listening: Vec<_> =
        (9001..=9012).map(|port| WebServer::start(fleet.lab.node(RS_1.0), port)).collect();
    let sorry_server = WebServer::start(fleet.client(), 9000);
    let server = |port| format!("{{address: {}, port: {port}}}", RS_1.1);
    let servers = Vec::from_iter((9001..=9012).map(server)).join(", ");
    let check = "check: {kind: tcp, interval: 2s, retries: 0}";
    let pools_and_services = format!(
        "pools:
- {{name: other, real_servers: [{}], check: none}}
- {{name: big, real_servers: [{servers}], min_healthy: 12, sorry: spare, {check}}}
- {{name: spare, real_servers: [{{address: {}, port: 9000}}], {check}}}
services:
- {{name: other, vip: web, port: 82, pool: other, forwarding: nat, probe: false}}
- {{name: big, vip: web, port: 81, pool: big, forwarding: nat, probe: false}}
",
        server(9001),
        CLIENT.1
    );
    let yaml = Document { pools_and_services, ..document() }.to_yaml();
    let _applied = fleet.ctl.apply(&yaml, &[]).expect_success();
    let browser = Browser::start(&fleet.lab, fleet.client());
    log_in(&fleet, &browser, LVS_2.0);
    browser.wait_for("[data-pool=big] > p", &["12 serving, 1 on standby"]);

    drop(listening.pop());
    let kept = format!("{}:9012", RS_1.1);
    browser.wait_for("[data-pool=big] > p", &["1 failing, 11 serving"]);
    browser.wait_for(&format!(".real[data-at='{kept}'] .load.bad"), &["failing, but gets traffic"]);
    assert!(browser.healthy_elements().iter().all(|html| !html.contains(&kept)));
    for word in ["down", "fail"] {
        type_filter(&browser, word);
        browser.wait_for("#filter-count", &["1 of 14 real servers"]);
        browser.wait_for("#services button", &[&kept]);
    }
    type_filter(&browser, "");
    browser.click(".squares .failing");
    browser.wait_for("dialog", &[&kept, "tcp failed", "Down since"]);
    browser.press(Key::Escape);

    drop(sorry_server);
    let sorry = format!("{}:9000", CLIENT.1);
    let sorry_row = format!(".real[data-at='{sorry}']");
    browser.wait_for(&sorry_row, &["sorry server", "gets no traffic"]);
    check_and_save(&browser, "failing");
    type_filter(&browser, &sorry);
    browser.click("#services button");
    browser.wait_for("dialog", &[&sorry, "tcp failed", "Down since"]);
    browser.press(Key::Escape);
    type_filter(&browser, "");

    browser.show_past("of pool spare is down");
    browser.wait_for(&sorry_row, &["down"]);
    assert_eq!(browser.text_of("#services h3"), "big\nother");
}
