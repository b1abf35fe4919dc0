//! A page of the web UI that stays open, in a real browser: through upgrades, through data that it cannot render, for
//! days, and beside the page of another node.

use std::path::Path;
use std::time::Duration;

use lvsmesh_tests::agent::previous_release;
use lvsmesh_tests::browser::{Browser, Key};
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2};
use lvsmesh_tests::{Fleet, eventually};

use super::web_ui_on_call::{document, log_in, start_pair, start_pair_of};

const A: &str = LVS_1.0;
/// The director whose web UI the browser shows.
const B: &str = LVS_2.0;
/// Longer than the page needs to reconnect to an agent that has restarted.
const RECONNECT_TIME: Duration = Duration::from_secs(6);

/// Applies a document, and returns a browser that shows a healthy fleet.
fn open_page(fleet: &Fleet) -> Browser {
    let _applied = fleet.ctl.apply(&document().to_yaml(), &[]).expect_success();
    let browser = Browser::start(&fleet.lab, fleet.client());
    log_in(fleet, &browser, B);
    browser.wait_for("#word .good", &["Serving."]);
    browser
}

fn restart_with(fleet: &mut Fleet, node: &str, release: Option<&Path>) {
    fleet.agent_mut(node).set_release(release);
    fleet.agent_mut(node).restart();
    fleet.wait_for_status("both nodes run", Duration::from_secs(60), |status| {
        status.quorum && status.nodes.iter().all(|it| it.reachable)
    });
}

/// Asserts that `action` makes the page load itself again, and that it then has the `title` without a new login.
#[track_caller]
fn assert_reloads(browser: &Browser, title: &str, action: impl FnOnce()) {
    let loaded_at = || browser.run_script("return performance.timeOrigin");
    let before = loaded_at();
    action();
    eventually("the page reloads itself", Duration::from_secs(60), || {
        (loaded_at() != before).then_some(())
    });
    browser.wait_for("#word", &[title]);
}

/// Makes the page run `statement` on each `message` of its stream before it handles it.
fn alter_messages(browser: &Browser, statement: &str) {
    drop(browser.run_script(&format!(
        "window.originalParse ??= JSON.parse;
        JSON.parse = (...input) => {{
            const message = originalParse(...input);
            if (message?.now) {{ {statement} }}
            return message;
        }}"
    )));
}

#[test]
fn page_that_stays_open_through_an_upgrade_reloads_itself_or_does_not_look_live() {
    let (mut fleet, _servers) = start_pair_of(Some(previous_release()));
    let browser = open_page(&fleet);

    // The page of 0.10.0 cannot reload itself.
    for node in [A, B] {
        restart_with(&mut fleet, node, None);
    }
    std::thread::sleep(RECONNECT_TIME);
    browser.wait_for("#notices", &[&format!("No data from {B}")]);
    assert_eq!(browser.healthy_elements(), [""; 0]);
    // Its session is still valid.
    assert_reloads(&browser, "Serving", || drop(browser.run_script("location.reload()")));

    // A restart of the same build leaves the page alone.
    drop(browser.run_script("window.isSamePage = true"));
    restart_with(&mut fleet, B, None);
    browser.wait_for("#notices .stale", &[]);
    assert_eq!(browser.run_script("return window.isSamePage"), true);

    // To the agent, the page is now that of an older build.
    drop(browser.run_script("document.documentElement.dataset.stream = '/stream/older'"));
    assert_reloads(&browser, "Serving", || restart_with(&mut fleet, B, None));
    assert_reloads(&browser, "Serving", || restart_with(&mut fleet, B, Some(&previous_release())));
}

#[test]
fn page_that_cannot_handle_its_data_does_not_look_live_and_recovers() {
    let (fleet, _servers) = start_pair();
    let browser = open_page(&fleet);
    fleet.ctl.fail_over(&["--to", A]);
    let run = |command| drop(fleet.ctl.run(&[command, "--director", B]).expect_success());
    for (key, title) in [("vips", "cannot show the fleet"), ("services", "No data from")] {
        alter_messages(&browser, &format!("if (message.fleet) message.{key} = null"));
        run("drain");
        browser.wait_for("#word", &[title]);
        // The traffic goes on arriving.
        std::thread::sleep(Duration::from_secs(3));
        assert_eq!(browser.healthy_elements(), [""; 0], "{key}");
        alter_messages(&browser, "");
        run("undrain");
        browser.wait_for("#word .good", &["Serving."]);
    }
}

#[test]
fn times_gain_a_date_on_the_next_day_and_the_selected_time_survives_a_reload() {
    let (fleet, _servers) = start_pair();
    let browser = open_page(&fleet);
    browser.wait_for("#events", &["Revision 1"]);
    drop(browser.run_script("document.getElementById('moment').focus()"));
    browser.press(Key::ArrowLeft);
    browser.wait_for("#then", &["This was the fleet at"]);
    let selected = || browser.run_script("return history.state?.at");
    let newest_event = "return Number(document.querySelector('#events button').dataset.time)";
    assert_eq!(selected(), browser.run_script(newest_event));
    assert_reloads(&browser, "State unknown.", || drop(browser.run_script("location.reload()")));
    browser.wait_for("#then", &["This was the fleet at"]);
    browser.press(Key::Escape);
    browser.wait_for("#word .good", &["Serving."]);
    assert!(selected().is_null());

    alter_messages(&browser, "message.now += 2 * 86400e3");
    // Only a date has a comma.
    for times in ["#events > li:last-child > .number", "tr.holds [data-title=Since]"] {
        browser.wait_for(times, &[", "]);
    }
    let remaining = "return import('/words.js').then(({ setClock, remainingUntil }) => {
        setClock(0);
        return remainingUntil(96e3).textContent;
    })";
    assert_eq!(browser.run_script(remaining), "1 min", "remaining time is rounded down");
}

#[test]
fn sessions_on_two_ports_of_one_host_both_last() {
    let (fleet, _servers) = start_pair();
    // Like SSH tunnels.
    let tunnels = [(LVS_1, 8001), (LVS_2, 8002)];
    let rules = tunnels.map(|((_, address), port)| {
        format!("ip daddr {} tcp dport {port} dnat to {address}:7403;", CLIENT.1)
    });
    let chain = format!("type nat hook output priority -100; {}", rules.join(" "));
    fleet.lab.run_on(CLIENT.0, &format!("nft 'table ip tunnels {{ chain out {{ {chain} }}; }}'"));
    let browser = Browser::start(&fleet.lab, fleet.client());
    for ((node, _), port) in tunnels {
        let open = ["open", "--node", node, "-o", "jsonpath={.link}"];
        let link = fleet.ctl.run(&open).expect_success();
        let (_, token) = link.trim().split_once('#').unwrap();
        browser.open(&format!("https://{}:{port}/#{token}", CLIENT.1));
        browser.wait_for("#seen", &[&format!("by {node}")]);
    }
    for ((node, _), port) in tunnels {
        browser.open(&format!("https://{}:{port}/", CLIENT.1));
        browser.wait_for("#seen", &[&format!("by {node}")]);
    }
}
