//! Imported health checks judge real servers as keepalived does, or the import's report names the difference.

use lvsmesh_tests::differential::checks::compare_with_keepalived;

#[test]
fn common_checks_agree_with_keepalived() {
    const CHECKS: [&str; 9] = [
        "http",
        "host-with-port",
        "path-with-query",
        "regex-caseless",
        "https-host",
        "https-sni",
        "smtp",
        "dns",
        "udp-reply",
    ];
    let combinations = compare_with_keepalived(|name| CHECKS.contains(&name));
    assert!(combinations >= 50, "{combinations}");
}

#[test]
fn every_check_agrees_with_keepalived() {
    let combinations = compare_with_keepalived(|_| true);
    assert!(combinations >= 150, "{combinations}");
}
