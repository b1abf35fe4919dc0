//! The web UI in a real browser, while its node loses power and reboots, and while its user loses access.

use std::time::Duration;

use lvsmesh_tests::browser::{Browser, Key};
use lvsmesh_tests::cluster::{Cluster, Software, Topology};
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, VIP};
use lvsmesh_tests::pki::CertificateFiles;

/// The holder, whose web UI the browser shows.
const A: &str = LVS_1.0;
const B: &str = LVS_2.0;
const FIRST_REVISION: &str = "#events [data-kind=change] button";
/// Longer than the page waits for data.
const SILENCE: Duration = Duration::from_secs(9);

/// Creates the operator `ada`, and returns her login link.
fn create_login_link(cluster: &Cluster) -> String {
    let (root, pem) = (cluster.ctl(A), cluster.lab.directory(A).join("ada"));
    let create = [
        "operator",
        "create",
        "ada",
        "--role",
        "viewer",
        "--pem",
        pem.to_str().expect("the path is UTF-8"),
    ];
    let _created = root.run(&create).expect_success();
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|name| pem.join(name));
    let ada = Lvsctl {
        endpoints: vec![format!("{}:7400", cluster.agent_address(A))],
        identity: Some(CertificateFiles { ca, cert, key }),
        ..root
    };
    ada.run(&["open", "--node", A, "-o", "jsonpath={.link}"]).expect_success().trim().to_owned()
}

#[track_caller]
fn assert_says_only(browser: &Browser, title: &str) {
    assert!(browser.text_of("#word").starts_with(title), "{}", browser.text());
    let tab_title = browser.run_script("return document.title");
    assert!(tab_title.as_str().is_some_and(|it| it.contains(title)), "{tab_title}");
    assert_eq!(browser.healthy_elements(), [""; 0]);
}

#[test]
fn web_ui_never_looks_healthy_while_its_holder_reboots_or_its_user_is_revoked() {
    // The browser competes with the agents for the CPU.
    let mut cluster = Cluster::new(Software::Lvsmesh("auto"), "wan");
    cluster.boot(Topology::Pair);
    cluster.agents.get_mut(A).unwrap().enable_web_ui();
    cluster.converge_on_first_director();
    let link = create_login_link(&cluster);
    let browser = Browser::start(&cluster.lab, cluster.lab.node(CLIENT.0));
    browser.resize(390, 844);
    browser.open(link.split_once('#').unwrap().0);
    browser.wait_for("#word", &["Not logged in."]);
    // Only the fragment changes.
    browser.open(&link);
    browser.wait_for("#word .good", &["Serving."]);
    assert_ne!(browser.healthy_elements(), [""; 0]);

    // As after a reboot, the kernel forgets its connections, so the browser never learns that they have ended.
    cluster.lab.run_on(A, "echo 1 >/proc/sys/net/ipv4/tcp_orphan_retries");
    cluster.power_off(A);
    browser.click(FIRST_REVISION);
    browser.wait_for("#then", &["the fleet at"]);
    assert!(!browser.text().contains("This was"), "{}", browser.text());
    assert_eq!(browser.text_of("#directors button"), "", "the present is shown as the past");
    let notice = format!("No data from {A}");
    browser.wait_for("#notices", &[&notice]);
    browser.press(Key::Escape);
    browser.wait_for("#directors", &[&VIP.to_string()]);
    assert_says_only(&browser, &notice);
    browser.click(&format!("button[data-node={A}]"));
    browser.wait_for("dialog", &[&notice]);
    assert_eq!(browser.healthy_elements(), [""; 0]);
    browser.save_screenshot("connection-lost-390");
    browser.press(Key::Escape);
    browser.wait_for("dialog", &[]);

    // The node returns during a view of the past.
    browser.click(FIRST_REVISION);
    browser.wait_for("#then", &["Cannot show the fleet at", "Try again"]);
    assert_eq!(browser.text_of("#directors button"), "", "the present is shown as the past");
    cluster.power_on(A);
    cluster.start(A);
    browser.wait_for("#notices .stale", &[]);
    browser.click("#retry");
    browser.wait_for("#then", &["This was the fleet at"]);
    assert_says_only(&browser, "State unknown.");
    browser.press(Key::Escape);
    browser.wait_for("#word .good", &["Serving."]);
    browser.wait_for("#events", &[&format!("moved from {A} to {B}: {A} is unreachable")]);
    browser.show_past(&format!("moved from {A} to {B}: {A} is unreachable"));
    assert_eq!(browser.director_states(), [format!("{A} unreachable"), format!("{B} holder")]);

    let _revoked = cluster.ctl(A).run(&["operator", "revoke", "ada"]).expect_success();
    browser.wait_for("#word", &["Not logged in."]);
    std::thread::sleep(SILENCE);
    browser.press(Key::Escape);
    assert_says_only(&browser, "Not logged in.");
    assert!(!browser.text().contains(A), "{}", browser.text());
}
