//! The web UI in a real browser while IPVS forwards traffic. The fleet runs in the virtual machine, behind forwarded
//! ports. It is the README's example, and the screenshot `readme` is the README's picture.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::browser::Browser;
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::process::{Process, binary_path};
use lvsmesh_tests::{Lab, eventually, timing};
use nix::sys::signal::Signal;

/// The traffic that the page shows for a director or a real server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Load {
    Idle,
    /// It gets new connections.
    Busy,
    /// It is drained, and still has open connections.
    Draining,
    Drained,
    Down,
}

/// `card` is a CSS selector. Returns `None` if the card is missing or has another text.
fn read_load(browser: &Browser, card: &str) -> Option<Load> {
    let script = format!("return document.querySelector(\"{card} .load\")?.textContent");
    let text = browser.run_script(&script);
    match text.as_str()?.split_whitespace().collect::<Vec<_>>().as_slice() {
        [] | ["0", "new/s", ..] => Some(Load::Idle),
        [rate, "new/s", ..] if rate.parse::<u32>().is_ok() => Some(Load::Busy),
        ["drained,", _, "still", "open"] => Some(Load::Draining),
        ["drained"] => Some(Load::Drained),
        ["gets", "no", ..] => Some(Load::Down),
        _ => None,
    }
}

/// Waits for the loads of the directors `lvs-1` and `lvs-2`, and of the real servers `rs-1` and `lvs-2`. The page
/// shows a drain or a failover at once, but the traffic only with the next sample, up to two seconds later.
#[track_caller]
fn wait_for_loads(browser: &Browser, directors: [Load; 2], real_servers: [Load; 2]) {
    let director_cards = [LVS_1, LVS_2].map(|(name, _)| format!("[data-director='{name}']"));
    let server_cards = [RS_1, LVS_2].map(|(_, address)| format!("[data-at='{address}:80']"));
    let shows = |cards: &[String; 2], loads: [Load; 2]| {
        cards.iter().zip(loads).all(|(card, load)| read_load(browser, card) == Some(load))
    };
    let found = timing::poll_until(Duration::from_secs(60), || {
        (shows(&director_cards, directors) && shows(&server_cards, real_servers)).then_some(())
    });
    assert!(
        found.is_some(),
        "expected directors {directors:?} and real servers {real_servers:?}, but the page shows: {}",
        browser.text()
    );
}

/// Checks the layout and the accessibility at two widths, and saves screenshots as `traffic-STEP-WIDTH`.
#[track_caller]
fn check_and_save(browser: &Browser, step: &str) {
    for (width, height) in [(390, 844), (1280, 900)] {
        browser.resize(width, height);
        let page_width = browser.run_script("return document.documentElement.scrollWidth");
        assert_eq!(page_width, width, "{step}");
        browser.save_screenshot(&format!("traffic-{step}-{width}"));
        assert_eq!(browser.accessibility_violations(), [""; 0], "{step}, {width}");
    }
}

#[test]
fn web_ui_shows_traffic_distribution_through_a_drain_and_a_failover() {
    let lab = Lab::new(&[CLIENT]);
    let client = lab.node(CLIENT.0);
    let boot = || Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/vm/boot"));
    assert!(boot().arg("--fetch").status().is_ok_and(|status| status.success()), "no kernel");
    let mut command = boot();
    command.args(["--forward", "7400", "--forward", "7403"]).arg(binary_path("stage"));
    let log = lab.directory(CLIENT.0).join("machine.log");
    let mut machine = Process::start(&client.namespace, "the machine", &mut command, &log).unwrap();
    eventually("the fleet serves", Duration::from_secs(300), || {
        assert_eq!(machine.try_wait(), None, "{}", machine.output());
        machine.output().contains("the fleet serves").then_some(())
    });
    let tell_stage = |line: &str| {
        let mut stage =
            client.namespace.run_inside(|| TcpStream::connect("127.0.0.1:7400")).unwrap();
        writeln!(stage, "{line}").unwrap();
        let mut printed = String::new();
        stage.read_to_string(&mut printed).unwrap();
        printed
    };
    let lvsctl = |arguments: &str| tell_stage(&format!("--timeout 60s {arguments}"));

    let browser = Browser::start(&lab, client);
    browser.resize(1280, 900);
    let link = lvsctl("open --node rs-1 -o jsonpath={.link}");
    let (_, path) = link.trim().split_once(":7403").expect("the link has the page's port");
    browser.open(&format!("https://127.0.0.1:7403{path}"));
    wait_for_loads(&browser, [Load::Busy, Load::Idle], [Load::Busy, Load::Busy]);
    check_and_save(&browser, "start");
    // With a warning, the title would be "Serving, degraded."
    browser.wait_for_text("Serving.");
    browser.resize(1280, 680);
    browser.save_screenshot("readme");

    tell_stage("start-slow-requests");
    lvsctl("drain rs-1 -m <b>kernel</b>");
    browser.wait_for_text("is drained by operator/ops: <b>kernel</b>");
    wait_for_loads(&browser, [Load::Busy, Load::Idle], [Load::Draining, Load::Busy]);
    check_and_save(&browser, "drain");
    tell_stage("stop-slow-requests");
    wait_for_loads(&browser, [Load::Busy, Load::Idle], [Load::Drained, Load::Busy]);

    lvsctl("failover --to lvs-2");
    browser.wait_for_text("the VIPs moved from lvs-1 to lvs-2");
    wait_for_loads(&browser, [Load::Idle, Load::Busy], [Load::Drained, Load::Busy]);
    check_and_save(&browser, "failover");

    // The holder, which is also a real server, loses power.
    lvsctl("undrain rs-1");
    tell_stage("power-off lvs-2");
    wait_for_loads(&browser, [Load::Busy, Load::Idle], [Load::Busy, Load::Down]);
    browser.show_past("the VIPs moved from lvs-2 to lvs-1: lvs-2 is unreachable");
    assert_eq!(browser.director_states(), ["lvs-1 holder", "lvs-2 unreachable"]);
    browser.show_past("of pool web is down");
    browser.wait_for(&format!("[data-at='{}:80'] .load", LVS_2.1), &["down"]);
    browser.wait_for(&format!("[data-at='{}:80'] .load", RS_1.1), &["unknown"]);
    assert!(!browser.text().contains("new/s"), "{}", browser.text());
    browser.save_screenshot("traffic-past-1280");
    machine.stop_with(Signal::SIGTERM);
}
