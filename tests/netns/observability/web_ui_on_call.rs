//! What the person on call needs from the web UI, in a real browser. User input is markup, which must stay text.

use std::time::Duration;

use lvsmesh_tests::browser::{Browser, Key};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::{Lab, timing};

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
fn start_pair() -> (Fleet, [WebServer; 2]) {
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT]);
    let servers = [A, B].map(|name| WebServer::start(lab.node(name), 80));
    let options = Options {
        // The browser competes with the agents for the CPU.
        timing_profile: "wan".into(),
        without_witness: true,
        extra_config: AGENT_CONFIG.into(),
        ..Options::default()
    };
    (Fleet::start_on(lab, &options), servers)
}

fn document() -> Document {
    Document { extra_fleet_keys: ", no_quorum: auto".into(), ..Document::vip_only() }
}

fn log_in(fleet: &Fleet, browser: &Browser, node: &str) {
    let link = fleet.ctl.run(&["open", "--node", node, "-o", "jsonpath={.link}"]).expect_success();
    browser.resize(1280, 720);
    browser.open(link.trim());
    browser.wait_for_text(&format!("by {node}"));
}

/// Returns the text of the visible elements that match a CSS selector.
fn text_of(browser: &Browser, selector: &str) -> String {
    let script = format!(
        "return [...document.querySelectorAll({selector:?})]
            .filter((it) => it.checkVisibility()).map((it) => it.innerText).join('\\n')"
    );
    browser.run_script(&script).as_str().expect("the script returns text").to_owned()
}

/// Waits until the elements have all of `parts`, or without any, until they are gone.
#[track_caller]
fn wait_for(browser: &Browser, selector: &str, parts: &[&str]) -> String {
    let mut text = String::new();
    let found = timing::poll_until(Duration::from_secs(60), || {
        text = text_of(browser, selector);
        let is_shown = parts.iter().all(|part| text.contains(*part));
        (is_shown && text.is_empty() == parts.is_empty()).then_some(())
    });
    assert!(found.is_some(), "expected {parts:?} in {selector}: {text:?}\n{}", browser.text());
    text
}

fn click(browser: &Browser, selector: &str) {
    drop(browser.run_script(&format!("document.querySelector({selector:?}).click()")));
}

fn type_filter(browser: &Browser, text: &str) {
    drop(browser.run_script(&format!(
        "const it = document.getElementById('filter-text'); it.value = {text:?};
        it.dispatchEvent(new Event('input'))"
    )));
}

/// Checks the rules that hold in every state, and saves screenshots as `on-call-NAME-VIEW`.
#[track_caller]
fn check_and_save(browser: &Browser, name: &str) {
    assert_eq!(
        browser.run_script("return document.querySelectorAll('img, b:not(.rate b)').length"),
        0
    );
    let text = text_of(browser, "body, dialog");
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
    wait_for(&browser, "#word .odd", &["Left to another router."]);
    wait_for(&browser, &row(A), &[&VIP.to_string(), "by another program"]);
    assert!(!wait_for(&browser, &row(B), &["yielding"]).contains(&VIP.to_string()));
    assert_eq!(text_of(&browser, "#word .bad, #filter"), "");
    check_and_save(&browser, "migration");
    keepalived.stop();
    wait_for(&browser, "#word", &["Serving."]);

    let changed = Document { advert_interval: "2s", ..document() }.to_yaml();
    let _applied =
        fleet.ctl.apply(&changed, &["--confirm-within", "1h", "-m", MARKUP]).expect_success();
    let commands = ["lvsctl confirm 2", "lvsctl rollback --pending 2"];
    wait_for(&browser, "#pending", &["rolled back to revision 1 in ", " min, at ", MARKUP]);
    wait_for(&browser, "#pending .command", &commands);
    wait_for(&browser, "#pending .changes", &["advert_interval"]);
    wait_for(&browser, "#events [data-kind=change]", &[MARKUP, "advert_interval"]);
    check_and_save(&browser, "pending");
    let _confirmed = fleet.ctl.run(&["confirm", "2"]).expect_success();
    wait_for(&browser, "#pending", &[]);

    // With HAProxy dead everywhere, nothing in a node's details is good news.
    drop(servers);
    wait_for(&browser, "#word .bad", &["May be down."]);
    click(&browser, &format!("button[data-node={A}]"));
    let url = format!("https://{}:7403", LVS_1.1);
    let details =
        wait_for(&browser, "dialog", &["Clients may already get no answer", "failing", &url]);
    assert!(!details.contains("stay available") && !details.contains("No outage"), "{details}");
    check_and_save(&browser, "outage");
    browser.press(Key::Escape);

    fleet.kill(B);
    wait_for(&browser, "#elsewhere", &[&format!("lvsctl open --node {A}")]);
    check_and_save(&browser, "disconnected");
    click(&browser, "#elsewhere a");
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
    wait_for(&browser, "#causes", &["revision 2 by", "lvsctl rollback"]);
    wait_for(&browser, "#events .changes", &["pools/web: added", "more: see lvsctl history"]);

    click(&browser, "[data-pool=db] button");
    wait_for(&browser, "dialog", &["in service db", "tcp passed", "None in the recent events"]);
    drop(flapping);
    wait_for(&browser, "dialog", &["tcp failed", "refused", "Down since"]);
    wait_for(&browser, "[data-pool=db]", &["down for"]);
    let _recovered = WebServer::start(fleet.lab.node(RS_1.0), 5432);
    let details = wait_for(&browser, "dialog", &["tcp passed", "in 1 earlier outage"]);
    assert!(!details.contains("Down since"), "{details}");
    wait_for(&browser, "[data-pool=db] [data-state=serves]", &["weight 1"]);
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
    wait_for(&browser, "dialog", &["drained", MARKUP]);
    check_and_save(&browser, "server");
    browser.press(Key::Escape);
    wait_for(&browser, "dialog", &[]);
    click(&browser, "[data-pool=ssh] button");
    wait_for(&browser, "dialog", &["Raft role", "in service ssh", "No health check"]);
    browser.press(Key::Escape);
    wait_for(&browser, "dialog", &[]);

    type_filter(&browser, "MAIL 10.0.0.4");
    wait_for(&browser, "#filter-count", &["1 of 4 services, 2 of 43 real servers"]);
    assert_eq!(text_of(&browser, "#services button"), "10.0.0.4:25\n10.0.0.40:25");
    type_filter(&browser, "down");
    wait_for(&browser, "#services button", &[&format!("{server}:8080")]);
    wait_for(&browser, "#filter-count", &["1 of 43 real servers"]);
    check_and_save(&browser, "filter");
    type_filter(&browser, MARKUP);
    wait_for(&browser, "#filter-count", &["0 of 4 services"]);
    type_filter(&browser, "");
    wait_for(&browser, "#services h3", &["web", "db", "ssh", "mail"]);

    let without_login =
        "return fetch('/checks?pool=db&server=x', { credentials: 'omit' }).then((it) => it.status)";
    assert_eq!(browser.run_script(without_login), 401);
    let invalid = "return fetch('/checks?pool=none&server=x').then((it) => it.text())";
    assert_eq!(browser.run_script(invalid), "[]");
}
