//! The web UI of an HAProxy pair without services, in a real browser: healthy, with a failed tracked item, with one
//! machine off, and split.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::browser::{Browser, Key};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::process::Process;
use lvsmesh_tests::{Lab, timing};
use serde::Deserialize;
use serde_json::Value;

const A: &str = LVS_1.0;
/// The director whose web UI the browser shows.
const B: &str = LVS_2.0;
const TIMEOUT: Duration = Duration::from_secs(60);

const AGENT_CONFIG: &str = r#"
[listen]
page = "0.0.0.0:7403"

[track.port.haproxy]
address = "127.0.0.1:80"
"#;

const HAPROXY_CONFIG: &str = "frontend www
    mode http
    bind :80
    timeout client 5s
    http-request return status 200
";

/// Returns the fields of [`Page`].
const READ_PAGE: &str = "
    const all = (selector, parent = document) => [...parent.querySelectorAll(selector)];
    const texts = (selector, parent) => all(selector, parent).map((it) => it.innerText.trim());
    return {
        state: document.getElementById('word').dataset.state ?? '',
        headline: texts('#headline').join(),
        causes: all('#causes > li').map((it) => ({
            what: texts('.what', it).join(),
            consequences: texts('li', it),
            next_step: texts('.next', it).join(),
        })),
        directors: all('tr[data-director]').map((it) => ({
            name: texts('button', it).join(),
            state: texts('.state', it).join().slice(2),
            since: texts('[data-title=Since]', it).join(),
            vips: texts('[data-title=VIPs]', it).join(),
            results: all('[data-item]', it).map((item) => item.lastChild.innerText),
        })),
        failovers: all('#events [data-kind=vips-moved]').map((it) => ({
            text: it.lastChild.innerText,
            uncommitted: texts('.uncommitted', it).length > 0,
        })),
        details: texts('dialog[open]').join(),
        focused_node: document.activeElement.dataset.node ?? '',
        text: document.body.innerText,
    }";

/// Adds a copy of the event list, in which every event is highlighted as new. The page does not redraw the copy, and
/// its highlights do not fade. Returns their number.
const ADD_HIGHLIGHTED_EVENTS: &str = "
    const events = document.getElementById('events');
    const copy = events.cloneNode(true);
    for (const item of copy.querySelectorAll('li')) item.classList.add('new');
    events.after(copy);
    const highlights = copy.getAnimations({ subtree: true });
    for (const highlight of highlights) highlight.pause();
    return highlights.length";

const REMOVE_HIGHLIGHTED_EVENTS: &str = "document.querySelector('#events + #events').remove()";

/// What the page shows.
#[derive(Clone, Debug, Deserialize)]
struct Page {
    state: String,
    headline: String,
    /// Without notes.
    causes: Vec<Cause>,
    directors: Vec<Director>,
    /// Newest first.
    failovers: Vec<Failover>,
    /// Text of the node details; empty while they are closed.
    details: String,
    focused_node: String,
    text: String,
}

#[derive(Clone, Debug, Deserialize)]
struct Cause {
    what: String,
    consequences: Vec<String>,
    next_step: String,
}

#[derive(Clone, Debug, Deserialize)]
struct Director {
    name: String,
    state: String,
    since: String,
    vips: String,
    /// The result of each tracked item.
    results: Vec<String>,
}

#[derive(Clone, Debug, Deserialize)]
struct Failover {
    text: String,
    uncommitted: bool,
}

impl Page {
    /// Whether the table has these rows for [`A`] and [`B`]: the state, and the tracked item's result.
    fn has_directors(&self, expected: [(&str, &str); 2]) -> bool {
        self.directors.iter().map(|it| it.name.as_str()).eq([A, B])
            && self.directors.iter().zip(expected).all(|(it, (state, result))| {
                it.state == state
                    && it.vips.contains(&VIP.to_string()) == (state == "holder")
                    // An unreachable director may show its last results, or none.
                    && (state == "unreachable" || it.results == [result])
            })
    }

    fn has_sole_cause_on(&self, node: &str) -> bool {
        matches!(self.causes.as_slice(), [cause] if cause.what.contains(node))
    }

    fn is_serving(&self) -> bool {
        matches!(self.state.as_str(), "serving" | "degraded")
    }

    fn count_takeovers_by_b(&self, uncommitted: bool) -> usize {
        let is_takeover = |it: &&Failover| {
            it.uncommitted == uncommitted && it.text.contains(&format!("from {A} to {B}"))
        };
        self.failovers.iter().filter(is_takeover).count()
    }
}

#[track_caller]
fn wait_for_page(browser: &Browser, description: &str, expected: impl Fn(&Page) -> bool) -> Page {
    let mut last = None;
    let found = timing::poll_until(TIMEOUT, || {
        let page = serde_json::from_value::<Page>(browser.run_script(READ_PAGE));
        last = Some(page.expect("the script returns every field"));
        last.clone().filter(&expected)
    });
    let Some(page) = found else { panic!("expected {description}, but the page shows {last:#?}") };
    page
}

/// Checks the rules that hold in every state, and saves screenshots as `pair-NAME-WIDTH` and `pair-NAME-dark`.
#[track_caller]
fn check_and_save(browser: &Browser, page: &Page, name: &str) {
    let text = format!("{}\n{}", page.text, page.details).to_lowercase();
    // The first revision lists every key whose default in files differs from the stored one.
    let text = text.replace("ipvs.connections drop -> auto", "");
    for forbidden in ["service", "ipvs", "`", "undefined"] {
        assert!(!text.contains(forbidden), "{name}: the page has {forbidden:?}: {page:#?}");
    }
    let mut lines = BTreeSet::new();
    for cause in &page.causes {
        assert!(!cause.next_step.is_empty(), "{name}: no next step: {cause:#?}");
        for line in cause.consequences.iter().chain([&cause.what]) {
            assert!(lines.insert(line), "{name}: {line:?} is repeated: {page:#?}");
        }
    }
    let views = [("390", 390, false), ("dark", 1280, true), ("1280", 1280, false)];
    for (view, width, is_dark) in views {
        browser.resize(width, 720);
        browser.set_dark_mode(is_dark);
        browser.save_screenshot(&format!("pair-{name}-{view}"));
        let page_width = browser.run_script("return document.documentElement.scrollWidth");
        assert_eq!(page_width, width, "{name}, {view}");
        assert_eq!(browser.accessibility_violations(), [""; 0], "{name}, {view}");
    }
}

/// Checks the contrast of new events in both colour schemes, also if the scheme changes while they are highlighted.
#[track_caller]
fn check_highlighted_events(browser: &Browser) {
    for starts_dark in [true, false] {
        browser.set_dark_mode(starts_dark);
        let highlight_count = browser.run_script(ADD_HIGHLIGHTED_EVENTS);
        assert_ne!(highlight_count, 0, "no event is highlighted");
        for is_dark in [starts_dark, !starts_dark] {
            browser.set_dark_mode(is_dark);
            let violations = browser.accessibility_violations();
            assert_eq!(violations, [""; 0], "starts dark: {starts_dark}, is dark: {is_dark}");
        }
        drop(browser.run_script(REMOVE_HIGHLIGHTED_EVENTS));
    }
    browser.set_dark_mode(false);
}

fn start_haproxy(lab: &Lab, name: &str) -> Process {
    let (config, log) =
        (lab.directory(name).join("haproxy.cfg"), lab.directory(name).join("haproxy.log"));
    std::fs::write(&config, HAPROXY_CONFIG).expect("the lab's directory is writable");
    let mut command = Command::new("haproxy");
    command.args(["-db", "-n", "20", "-f"]).arg(&config);
    Process::start(&lab.node(name).namespace, "haproxy", &mut command, &log)
        .expect("HAProxy is installed")
}

/// Moves the VIP to [`A`], and waits until the page shows a healthy pair.
#[track_caller]
fn restore_healthy_pair(fleet: &Fleet, browser: &Browser) -> Page {
    fleet.ctl.fail_over(&["--to", A]);
    fleet.wait_until_held_by(A);
    wait_for_page(browser, "a healthy pair", |page| {
        page.state == "serving"
            && page.causes.is_empty()
            && page.has_directors([("holder", "passing"), ("standby", "passing")])
    })
}

#[test]
fn web_ui_shows_a_pair_that_is_healthy_fails_a_tracked_item_loses_a_machine_and_is_split() {
    let lab = Lab::new(&[LVS_1, LVS_2, CLIENT]);
    let [haproxy_a, _haproxy_b] = [A, B].map(|name| start_haproxy(&lab, name));
    let options = Options {
        // The browser competes with the agents for the CPU.
        timing_profile: "wan".into(),
        dedicated_directors: true,
        without_witness: true,
        extra_config: AGENT_CONFIG.into(),
        ..Options::default()
    };
    let mut fleet = Fleet::start_on(lab, &options);
    let document =
        Document { extra_fleet_keys: ", no_quorum: auto".into(), ..Document::vip_only() };
    let _applied = fleet.ctl.apply(&document.to_yaml(), &["-m", "add the VIP"]).expect_success();
    fleet.wait_until_converged();
    let browser = Browser::start(&fleet.lab, fleet.client());
    let login = fleet.ctl.run(&["open", "--node", B, "-o", "json"]).expect_success();
    let login: Value = serde_json::from_str(&login).unwrap();
    browser.resize(1280, 720);
    browser.open(login["link"].as_str().unwrap());

    let page = restore_healthy_pair(&fleet, &browser);
    assert!(page.headline.contains(A) && page.text.contains("haproxy"), "{page:#?}");
    check_and_save(&browser, &page, "healthy");

    // Open the holder's details with the keyboard. They follow the failure of its HAProxy.
    drop(browser.run_script(&format!("document.querySelector('button[data-node={A}]').focus()")));
    browser.press(Key::Enter);
    let address = LVS_1.1.to_string();
    let facts = [
        address.as_str(),
        "director",
        env!("CARGO_PKG_VERSION"),
        "uptime",
        "Revision",
        "passing",
        "No outage",
    ];
    wait_for_page(&browser, "the holder's details", |page| {
        facts.iter().all(|fact| page.details.contains(*fact))
    });
    drop(haproxy_a);
    fleet.wait_until_held_by(B);
    let page = wait_for_page(&browser, "the failure in the details", |page| {
        page.details.contains("not ready") && page.details.contains("failing")
    });
    check_and_save(&browser, &page, "details");
    browser.press(Key::Escape);
    let page = wait_for_page(&browser, "a failed tracked item, and the focus restored", |page| {
        page.is_serving()
            && page.has_directors([("not ready", "failing"), ("holder", "passing")])
            && page.has_sole_cause_on(A)
            && page.count_takeovers_by_b(false) > 0
            && page.details.is_empty()
            && page.focused_node == A
    });
    assert!(page.headline.contains(B) && !page.directors[1].since.is_empty(), "{page:#?}");
    drop(browser.run_script("document.activeElement.blur()"));
    check_and_save(&browser, &page, "tracked-item");
    let _haproxy_a = start_haproxy(&fleet.lab, A);
    let takeovers = restore_healthy_pair(&fleet, &browser).count_takeovers_by_b(false);

    // The holder loses power. The survivor cannot commit its takeover until the other machine is back.
    fleet.lab.cut_off(A);
    fleet.kill(A);
    let page = wait_for_page(&browser, "one machine off, and the uncommitted takeover", |page| {
        page.is_serving()
            && page.has_directors([("unreachable", ""), ("holder", "passing")])
            && page.has_sole_cause_on(A)
            && page.count_takeovers_by_b(true) == 1
    });
    assert!(!page.causes[0].consequences.is_empty(), "{page:#?}");
    check_and_save(&browser, &page, "machine-off");
    check_highlighted_events(&browser);
    // A click anywhere in a row opens the details too.
    drop(browser.run_script("document.querySelector('tr.holds .state').click()"));
    wait_for_page(&browser, "the cost of stopping the survivor", |page| {
        page.details.starts_with(B) && page.details.contains("Clean stop\nOutage")
    });
    browser.press(Key::Escape);
    fleet.agent_mut(A).start();
    fleet.lab.reconnect(A);
    wait_for_page(&browser, "the committed takeover in place of the uncommitted one", |page| {
        page.failovers.iter().all(|it| !it.uncommitted)
            && page.count_takeovers_by_b(false) == takeovers + 1
    });
    restore_healthy_pair(&fleet, &browser);

    // The agents lose each other, but VRRP still passes. The standby cannot verify that the holder serves.
    fleet.lab.cut_control_plane(B, CLIENT.1);
    let page = wait_for_page(&browser, "a split pair", |page| {
        matches!(page.state.as_str(), "unknown" | "degraded")
            && page.directors.iter().map(|it| it.state.as_str()).eq(["unreachable", "standby"])
            && page.has_sole_cause_on(A)
            && page.causes[0].what.contains("split")
    });
    check_and_save(&browser, &page, "split");
    assert_eq!(fleet.nodes_with_vip(), [A]);
}
