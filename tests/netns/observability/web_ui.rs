//! The web UI in a real browser, during a failover and a drain.

use std::time::Duration;

use lvsmesh_tests::browser::Browser;
use lvsmesh_tests::document::{Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::{Fleet, eventually};
use serde_json::Value;

/// Starts a fleet whose second director and real server serve the web UI.
fn fleet_with_web_ui() -> Fleet {
    let mut fleet = Fleet::start();
    for name in [LVS_2.0, RS_1.0] {
        fleet.agent_mut(name).enable_web_ui();
    }
    let server = |port| format!("{{ address: {}, port: {port} }}", RS_1.1);
    let pools_and_services =
        format!("pools: [{{ name: rack, real_servers: [{}, {}] }}]\n", server(81), server(82));
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    fleet.wait_until_held_by(LVS_1.0);
    fleet
}

/// Returns the JSON output of `lvsctl open --node NODE`.
fn login_link(fleet: &Fleet, node: &str) -> Value {
    let run = fleet.ctl.run(&["open", "--node", node, "-o", "json"]).expect_success();
    serde_json::from_str(&run).expect("the answer is JSON")
}

#[test]
fn web_ui_shows_a_drain_and_a_failover_and_can_replay_history() {
    let mut fleet = fleet_with_web_ui();
    let browser = Browser::start(&fleet.lab, fleet.client());
    let login = login_link(&fleet, RS_1.0);
    assert_eq!(login["fingerprint"].as_str().map(str::len), Some(95), "{login}");
    let url = format!("https://{}:7403/", fleet.lab.agent_address(fleet.lab.node(RS_1.0)));
    browser.resize(1280, 900);

    browser.open(&url);
    browser.wait_for_text("This browser is not logged in");
    assert!(!browser.text().contains("lvs-1"), "{}", browser.text());
    browser.open(login["link"].as_str().expect("there is a link"));
    browser.wait_for_text(&VIP.to_string());
    assert_eq!(
        browser.run_script("return location.href"),
        url,
        "the token is gone from the address"
    );
    // The browser stays logged in, and the link cannot be reused.
    browser.open("about:blank");
    browser.open(&url);
    browser.wait_for_text(&VIP.to_string());
    let login_script =
        "return fetch('/login', { method: 'POST', body: arguments[0] }).then((it) => it.status)";
    let token = login["link"].as_str().and_then(|link| link.split_once('#')).expect("a token").1;
    assert_eq!(
        browser.run_script(&login_script.replace("arguments[0]", &format!("'{token}'"))),
        403
    );

    // User input is rendered as text, not as HTML.
    let markup = "<img src=x onerror=document.title='taken'><b>new</b> kernel";
    let _drained =
        fleet.ctl.run(&["drain", &format!("{}:81", RS_1.1), "-m", markup]).expect_success();
    browser.wait_for_text(&format!("is drained by operator/ops: {markup}"));
    assert_eq!(browser.run_script("return document.querySelectorAll('img, li b').length"), 0);
    browser.save_screenshot("drain-1280");

    let before = browser.run_script("return Date.now()").as_u64().expect("a number");
    fleet.kill(LVS_1.0);
    fleet.wait_until_held_by(LVS_2.0);
    browser.wait_for_text("the VIPs moved from lvs-1 to lvs-2");
    browser.wait_for_text("warning");
    let holder_script = "return document.querySelector('.holds')?.dataset.director";
    eventually("the page shows the new holder", Duration::from_secs(10), || {
        (browser.run_script(holder_script) == LVS_2.0).then_some(())
    });
    let cause_script = "return [...document.querySelectorAll('#causes > li')]
        .some((it) => it.innerText.includes('lvs-1') && it.querySelector('.next'))";
    eventually("a cause names the dead node and a next step", Duration::from_secs(30), || {
        (browser.run_script(cause_script) == true).then_some(())
    });
    browser.save_screenshot("failover-1280");
    assert_eq!(browser.accessibility_violations(), [""; 0]);
    browser.show_past("the VIPs moved from lvs-1 to lvs-2");
    assert_eq!(browser.director_states(), ["lvs-1 unreachable", "lvs-2 holder"]);

    // The slider shows the state before the failover, and Escape returns to the present.
    let rewind_script = format!(
        "const it = document.getElementById('moment'); it.step = 1; it.value = {before}; it.dispatchEvent(new Event('input')); return it.ariaValueText"
    );
    // The slider's maximum advances in steps, so retry.
    eventually("the slider reaches that moment", Duration::from_secs(30), || {
        (browser.run_script(&rewind_script) != "now").then_some(())
    });
    browser.wait_for_text("This was the fleet at");
    eventually("the page shows the holder of then", Duration::from_secs(10), || {
        (browser.run_script(holder_script) == LVS_1.0).then_some(())
    });
    assert_eq!(browser.accessibility_violations(), [""; 0]);
    drop(browser.run_script("dispatchEvent(new KeyboardEvent('keydown', { key: 'Escape' }))"));
    eventually("the page is back", Duration::from_secs(10), || {
        (browser.run_script(holder_script) == LVS_2.0).then_some(())
    });

    browser.resize(390, 844);
    let width = browser.run_script("return document.documentElement.scrollWidth");
    assert_eq!(width, 390, "nothing has to be pushed aside on a telephone");
    browser.save_screenshot("failover-390");
    assert_eq!(browser.accessibility_violations(), [""; 0]);

    // A view of the past has the directors of that time.
    let _removed = fleet.ctl.run(&["node", "remove", LVS_1.0, "--yes"]).expect_success();
    browser.wait_for("[data-director=lvs-1]", &[]);
    browser.show_past("the VIPs moved from lvs-1 to lvs-2");
    assert_eq!(browser.director_states(), ["lvs-1 unreachable", "lvs-2 holder"]);
}
