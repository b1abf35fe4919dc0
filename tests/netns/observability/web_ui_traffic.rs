//! The web UI in a real browser while IPVS forwards traffic. The fleet runs in the virtual machine, behind forwarded
//! ports. It is the README's example, and the screenshot `readme` is the README's picture.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::browser::Browser;
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::process::{Process, binary_path};
use lvsmesh_tests::{Lab, eventually};
use nix::sys::signal::Signal;

/// `card` is the CSS selector of a card in the web UI.
fn card_shows_new_connections(browser: &Browser, card: &str) -> bool {
    let text = browser
        .run_script(&format!("return document.querySelector(\"{card} .load\")?.textContent"));
    let rate = text.as_str().and_then(|text| text.split_whitespace().next()?.parse::<f64>().ok());
    rate.is_some_and(|rate| rate > 0.0)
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
    let lvsctl = |arguments: &str| {
        let mut stage =
            client.namespace.run_inside(|| TcpStream::connect("127.0.0.1:7400")).unwrap();
        writeln!(stage, "--timeout 60s {arguments}").unwrap();
        let mut printed = String::new();
        stage.read_to_string(&mut printed).unwrap();
        printed
    };

    let browser = Browser::start(&lab, client);
    browser.resize(1280, 900);
    let link = lvsctl("open --node rs-1 -o jsonpath={.link}");
    let (_, path) = link.trim().split_once(":7403").expect("the link has the page's port");
    browser.open(&format!("https://127.0.0.1:7403{path}"));
    let is_server_busy = |(_, address): (&str, Ipv4Addr)| {
        card_shows_new_connections(&browser, &format!("[data-at='{address}:80']"))
    };
    let is_director_busy =
        |name: &str| card_shows_new_connections(&browser, &format!("[data-director='{name}']"));
    let assert_traffic = |step: &str, busy: [bool; 4]| {
        eventually(&format!("{step}: the traffic is {busy:?}"), Duration::from_secs(60), || {
            ([
                is_director_busy(LVS_1.0),
                is_director_busy(LVS_2.0),
                is_server_busy(RS_1),
                is_server_busy(LVS_2),
            ] == busy)
                .then_some(())
        });
        for (width, height) in [(390, 844), (1280, 900)] {
            browser.resize(width, height);
            assert_eq!(
                browser.run_script("return document.documentElement.scrollWidth"),
                width,
                "{step}"
            );
            browser.save_screenshot(&format!("traffic-{step}-{width}"));
            assert_eq!(browser.accessibility_violations(), [""; 0], "{step}, {width}");
        }
    };
    assert_traffic("start", [true, false, true, true]);
    // With a warning, the title would be "Serving, degraded."
    browser.wait_for_text("Serving.");
    browser.resize(1280, 680);
    browser.save_screenshot("readme");

    lvsctl("drain rs-1 -m <b>kernel</b>");
    browser.wait_for_text("is drained by operator/ops: <b>kernel</b>");
    assert_traffic("drain", [true, false, false, true]);
    assert!(
        !browser.text().contains("still open"),
        "its connections were short: {}",
        browser.text()
    );

    lvsctl("failover --to lvs-2");
    browser.wait_for_text("the VIPs moved from lvs-1 to lvs-2");
    assert_traffic("failover", [false, true, false, true]);
    machine.stop_with(Signal::SIGTERM);
}
