//! Scrapers that have a certificate, but lack HTTP/2.

use std::process::Command;

use lvsmesh_tests::Fleet;
use lvsmesh_tests::document::{Document, LVS_1};
use lvsmesh_tests::pki::CertificateFiles;

/// Returns the response's body, followed by its HTTP version and status.
fn get(fleet: &Fleet, identity: Option<&CertificateFiles>, path: &str, options: &[&str]) -> String {
    let mut curl = Command::new("curl");
    curl.args(["-sk", "--noproxy", "*", "-m", "20", "-w", "%{http_version} %{http_code}"]);
    if let Some(identity) = identity {
        curl.arg("--cert").arg(&identity.cert).arg("--key").arg(&identity.key);
    }
    curl.args(options).arg(format!("https://{}:7400/{path}", LVS_1.1));
    let output = fleet.client().namespace.run_inside(|| curl.output()).expect("curl is installed");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn http1_serves_only_scrapes_with_the_access_rules_and_limits_of_http2() {
    let fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    let directory = fleet.lab.directory("viewer");
    let viewer = fleet.ca.issue_operator(&directory, "prometheus");
    let non_member = fleet.ca.issue_node(&directory, "no-member");
    for options in [&["--http1.1"][..], &["--http1.1", "--no-alpn"]] {
        for (path, expected) in [("metrics", "lvsmesh_holding"), ("targets", LVS_1.0)] {
            let response = get(&fleet, Some(&viewer), path, options);
            assert!(response.contains(expected) && response.ends_with("1.1 200"), "{response}");
            assert_eq!(get(&fleet, Some(&non_member), path, options), "1.1 403");
            assert_eq!(get(&fleet, None, path, options), "0 000");
        }
        assert_eq!(get(&fleet, Some(&viewer), "lvsmesh.v1.Control/Status", options), "1.1 505");
    }
    for (option, version) in [("--http1.1", "1.1"), ("--http2", "2")] {
        for (kib, status) in [(15, 200), (16, 431)] {
            let header = format!("long: {}", "x".repeat(kib << 10));
            let response = get(&fleet, Some(&viewer), "targets", &[option, "-H", &header]);
            assert!(response.ends_with(&format!("{version} {status}")), "{response}");
        }
    }
}
