//! What the person on call needs from the web UI, in a real browser. User input is markup, which must stay text.

use std::path::PathBuf;
use std::time::Duration;

use lvsmesh_tests::Lab;
use lvsmesh_tests::browser::{Browser, Key};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::peers::{Instance, Keepalived};

const A: &str = LVS_1.0;
/// The director whose web UI the browser shows.
const B: &str = LVS_2.0;
const MARKUP: &str = "<img src=x onerror=document.title='taken'><b>bold</b>";

const AGENT_CONFIG: &str = r#"
[listen]
page = "0.0.0.0:7403"

[track.port.haproxy]
address = "127.0.0.1:80"
"#;

/// Starts a pair, and a server for the tracked port of each director.
pub(super) fn start_pair() -> (Fleet, [WebServer; 2]) {
    start_pair_of(None)
}

/// Like [`start_pair`], optionally with the programs of another release.
pub(super) fn start_pair_of(release_directory: Option<PathBuf>) -> (Fleet, [WebServer; 2]) {
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT]);
    let servers = [A, B].map(|name| WebServer::start(lab.node(name), 80));
    let options = Options {
        // The browser competes with the agents for the CPU.
        timing_profile: "wan".into(),
        without_witness: true,
        extra_config: AGENT_CONFIG.into(),
        release_directory,
        ..Options::default()
    };
    (Fleet::start_on(lab, &options), servers)
}

pub(super) fn document() -> Document {
    Document { extra_fleet_keys: ", no_quorum: auto".into(), ..Document::vip_only() }
}

pub(super) fn log_in(fleet: &Fleet, browser: &Browser, node: &str) {
    let link = fleet.ctl.run(&["open", "--node", node, "-o", "jsonpath={.link}"]).expect_success();
    browser.resize(1280, 720);
    browser.open(link.trim());
    browser.wait_for_text(&format!("by {node}"));
}

pub(super) fn type_filter(browser: &Browser, text: &str) {
    drop(browser.run_script(&format!(
        "const it = document.getElementById('filter-text'); it.value = {text:?};
        it.dispatchEvent(new Event('input'))"
    )));
}

/// Checks the rules that hold in every state, and saves screenshots as `on-call-NAME-VIEW`.
#[track_caller]
pub(super) fn check_and_save(browser: &Browser, name: &str) {
    assert_eq!(
        browser.run_script("return document.querySelectorAll('img, b:not(.rate b)').length"),
        0
    );
    let text = browser.text_of("body, dialog");
    assert!(["undefined", "NaN", "null"].iter().all(|it| !text.contains(it)), "{name}: {text}");
    for (view, width, is_dark) in [("390", 390, false), ("dark", 1280, true), ("1280", 1280, false)]
    {
        browser.resize(width, 720);
        browser.set_dark_mode(is_dark);
        browser.save_screenshot(&format!("on-call-{name}-{view}"));
        let page_width = browser.run_script("return document.documentElement.scrollWidth");
        assert_eq!(page_width, width, "{name}, {view}");
        // A page without data is faded on purpose.
        if name != "disconnected" {
            assert_eq!(browser.accessibility_violations(), [""; 0], "{name}, {view}");
        }
    }
}

#[test]
fn web_ui_shows_a_migration_a_pending_rollback_an_outage_and_the_other_director() {
    let (mut fleet, servers) = start_pair();
    let instance = Instance { priority: 250, ..Instance::backup(2, "1", &[VIP.into()]) };
    let keepalived = Keepalived::start(&fleet.lab, fleet.lab.node(A), &[instance]);
    keepalived.wait_for_state("MASTER", Duration::from_secs(30));
    let _applied = fleet.ctl.apply(&document().to_yaml(), &[]).expect_success();
    let browser = Browser::start(&fleet.lab, fleet.client());
    log_in(&fleet, &browser, A);
    log_in(&fleet, &browser, B);

    // The VIP is shown where keepalived has it, although the other director has the lease.
    let row = |name: &str| format!("tr[data-director={name}]");
    browser.wait_for("#word .odd", &["Left to another router."]);
    browser.wait_for(&row(A), &[&VIP.to_string(), "by another program"]);
    assert!(!browser.wait_for(&row(B), &["yielding"]).contains(&VIP.to_string()));
    assert_eq!(browser.text_of("#word .bad, #filter"), "");
    check_and_save(&browser, "migration");
    keepalived.stop();
    browser.wait_for("#word", &["Serving."]);

    let changed = Document { advert_interval: "2s", ..document() }.to_yaml();
    let _applied =
        fleet.ctl.apply(&changed, &["--confirm-within", "1h", "-m", MARKUP]).expect_success();
    let commands = ["lvsctl confirm 2", "lvsctl rollback --pending 2"];
    browser.wait_for("#pending", &["rolled back to revision 1 in ", " min, at ", MARKUP]);
    browser.wait_for("#pending .command", &commands);
    browser.wait_for("#pending .changes", &["advert_interval"]);
    browser.wait_for("#events [data-kind=change]", &[MARKUP, "advert_interval"]);
    check_and_save(&browser, "pending");
    let changed = Document { advert_interval: "3s", ..document() }.to_yaml();
    let _applied =
        fleet.ctl.apply(&changed, &["--confirm-within", "1h", "-m", "slower"]).expect_success();
    browser.wait_for("#pending", &["Revisions 2 to 3 will", MARKUP, "slower", "lvsctl confirm 3"]);
    let _confirmed = fleet.ctl.run(&["confirm", "3"]).expect_success();
    browser.wait_for("#pending", &[]);

    // With HAProxy dead everywhere, nothing in a node's details is good news.
    drop(servers);
    browser.wait_for("#word .bad", &["May be down."]);
    browser.click(&format!("button[data-node={A}]"));
    let url = format!("https://{}:7403", LVS_1.1);
    let details =
        browser.wait_for("dialog", &["Clients may already get no answer", "failing", &url]);
    assert!(!details.contains("stay available") && !details.contains("No outage"), "{details}");
    check_and_save(&browser, "outage");
    browser.press(Key::Escape);

    fleet.kill(B);
    browser.wait_for("#elsewhere", &[&format!("lvsctl open --node {A}")]);
    check_and_save(&browser, "disconnected");
    browser.click("#elsewhere a");
    browser.wait_for_text(&format!("seen by {A}"));
}

#[test]
fn web_ui_shows_the_checks_and_downtime_of_real_servers_and_filters_them() {
    let (fleet, _servers) = start_pair();
    let flapping = WebServer::start(fleet.lab.node(RS_1.0), 5432);
    let (server, timing) = (RS_1.1, "interval: 1s, retries: 0");
    let many: Vec<String> =
        (1..=40).map(|it| format!("{{address: 10.0.0.{it}, port: 25}}")).collect();
    let pools_and_services = format!(
        "pools:
- {{name: web, real_servers: [{{address: {server}, port: 8080}}], check: {{kind: http, {timing}}}}}
- {{name: db, real_servers: [{{address: {server}, port: 5432}}], check: {{kind: tcp, {timing}}}}}
- {{name: ssh, check: none, real_servers: [{{address: {}, port: 22}}]}}
- {{name: mail, check: none, real_servers: [{}]}}
services:
",
        LVS_2.1,
        many.join(", ")
    );
    let services = [("web", 8080), ("db", 5432), ("ssh", 22), ("mail", 25)].map(|(name, port)| {
        format!("- {{name: {name}, vip: web, port: {port}, pool: {name}, probe: false}}\n")
    });
    let pools_and_services = pools_and_services + &services.concat();
    let _first = fleet.ctl.apply(&document().to_yaml(), &[]).expect_success();
    let yaml = Document { pools_and_services, ..document() }.to_yaml();
    let _second = fleet.ctl.apply(&yaml, &["-m", MARKUP]).expect_success();
    let browser = Browser::start(&fleet.lab, fleet.client());
    // The node that serves the page has to ask the leader for the results.
    let leader = fleet.ctl.status().unwrap().leader;
    log_in(&fleet, &browser, if leader == A { B } else { A });
    browser.wait_for("#causes", &["revision 2 by", "lvsctl rollback"]);
    browser.wait_for("#events .changes", &["pools/web: added", "more: see lvsctl history"]);

    browser.click("[data-pool=db] button");
    browser.wait_for("dialog", &["in service db", "tcp passed", "None in the recent events"]);
    drop(flapping);
    browser.wait_for("dialog", &["tcp failed", "refused", "Down since"]);
    browser.wait_for("[data-pool=db]", &["down for"]);
    let _recovered = WebServer::start(fleet.lab.node(RS_1.0), 5432);
    let details = browser.wait_for("dialog", &["tcp passed", "in 1 earlier outage"]);
    assert!(!details.contains("Down since"), "{details}");
    browser.wait_for("[data-pool=db] [data-state=serves]", &["weight 1"]);
    // This kernel may have no IPVS, so the traffic is made up.
    let connections = browser.run_script(&format!(
        "const traffic = {{ directors: {{}}, services: {{ db: [3, 0, 9, 7] }},
            servers: {{ db: {{ '{server}:5432': [3, 9, 7] }} }} }};
        return Promise.all([import('/flow.js'), import('/details.js')]).then(([flow, details]) => {{
            flow.setTraffic(traffic);
            details.setDetailsTraffic(traffic);
            return ['[data-pool=db] .load', '.connections']
                .map((it) => document.querySelector(it).textContent);
        }})"
    ));
    assert_eq!(connections, serde_json::json!(["3 new/s · 7 open", "7 open · 3 new/s · 9 B/s"]));
    let drain = ["drain", &format!("{server}:5432"), "--yes", "-m", MARKUP];
    let _drained = fleet.ctl.run(&drain).expect_success();
    browser.wait_for("dialog", &["drained", MARKUP]);
    check_and_save(&browser, "server");
    browser.press(Key::Escape);
    browser.wait_for("dialog", &[]);
    browser.click("[data-pool=ssh] button");
    browser.wait_for("dialog", &["Raft role", "in service ssh", "No health check"]);
    browser.press(Key::Escape);
    browser.wait_for("dialog", &[]);

    type_filter(&browser, "MAIL 10.0.0.4");
    browser.wait_for("#filter-count", &["1 of 4 services, 2 of 43 real servers"]);
    assert_eq!(browser.text_of("#services button"), "10.0.0.4:25\n10.0.0.40:25");
    type_filter(&browser, "fail");
    browser.wait_for("#services button", &[&format!("{server}:8080")]);
    type_filter(&browser, "down");
    browser.wait_for("#services button", &[&format!("{server}:8080")]);
    browser.wait_for("#filter-count", &["1 of 43 real servers"]);
    check_and_save(&browser, "filter");
    type_filter(&browser, MARKUP);
    browser.wait_for("#filter-count", &["0 of 4 services"]);
    type_filter(&browser, "");
    browser.wait_for("#services h3", &["web", "db", "ssh", "mail"]);

    let without_login =
        "return fetch('/checks?pool=db&server=x', { credentials: 'omit' }).then((it) => it.status)";
    assert_eq!(browser.run_script(without_login), 401);
    let invalid = "return fetch('/checks?pool=none&server=x').then((it) => it.text())";
    assert_eq!(browser.run_script(invalid), "[]");
}

#[test]
fn web_ui_keeps_a_large_pool_with_many_failures_readable() {
    let (fleet, _servers) = start_pair();
    let _listening: Vec<_> =
        (9001..=9030).map(|port| WebServer::start(fleet.lab.node(RS_1.0), port)).collect();
    let server = |port| format!("{{address: {}, port: {port}}}", RS_1.1);
    let servers: Vec<String> = (9001..=9050).map(server).collect();
    let pools_and_services = format!(
        "pools: [{{name: big, real_servers: [{}], check: {{kind: tcp, interval: 2s, retries: 0}}}}]
services: [{{name: big, vip: web, port: 81, pool: big, forwarding: nat, probe: false}}]
",
        servers.join(", ")
    );
    let yaml = Document { pools_and_services, ..document() }.to_yaml();
    let _applied = fleet.ctl.apply(&yaml, &[]).expect_success();
    let browser = Browser::start(&fleet.lab, fleet.client());
    log_in(&fleet, &browser, B);
    browser.wait_for("[data-pool=big] > p", &["50 real servers: 20 down, 30 serving"]);
    type_filter(&browser, "serving");
    browser.wait_for("#filter-count", &["30 of 50 real servers"]);
    browser.wait_for("[data-pool=big] > p", &["20 down"]);
    type_filter(&browser, "");

    browser.click("[data-pool=big] summary");
    browser.wait_for(".all", &[":9030"]);
    drop(browser.run_script("document.querySelector('.all').scrollTop = 200"));
    let _drained = fleet.ctl.run(&["drain", &format!("{}:9001", RS_1.1)]).expect_success();
    browser.wait_for("[data-pool=big] > p", &["1 drained"]);
    assert_eq!(browser.run_script("return document.querySelector('.all').scrollTop"), 200);

    browser.click("#to-events");
    let events_top = "return document.getElementById('time').getBoundingClientRect().top";
    assert!(browser.run_script(events_top).as_f64().unwrap() < 360.0);
    assert!(!browser.text_of("#events").contains("Revision 1"));
    browser.click("#more");
    browser.show_past("is drained");
    browser.wait_for("#events", &["Revision 1"]);
    browser.wait_for("#causes", &["20 warnings about real servers"]);
    browser.wait_for("[data-pool=big] > p", &["20 down, 1 drained, 29 unknown"]);
    check_and_save(&browser, "large-past");
}
