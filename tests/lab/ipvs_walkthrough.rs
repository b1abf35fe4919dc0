//! The walk-through in `docs/migrate.md`, as written: from a keepalived pair and a Consul to a fleet with discovery and dashboards.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::pages::{HttpClient, fetch};
use lvsmesh_tests::peers::{Consul, Prometheus};
use lvsmesh_tests::pki::{CertificateAuthority, CertificateFiles};
use lvsmesh_tests::reference::{HTTP_SERVICE, http_timeout};
use lvsmesh_tests::site::Site;
use lvsmesh_tests::{Lab, eventually, link, pace};

use crate::markdown::{blocks, section};

const TEXT: &str = include_str!("../../docs/migrate.md");
const SPAN: Duration = Duration::from_secs(20);

fn write(site: &Site, machine: &str, file: &str, text: &str) {
    std::fs::write(site.machine(machine).host_path(file), text).expect("the machine has room");
}

/// What the page begins with.
fn start_keepalived(site: &Site) {
    let master = blocks(TEXT, Some("text")).remove(0);
    let backup = master.replace("priority 100", "priority 99");
    let all = "/proc/sys/net/ipv4/conf/all";
    site.machine(RS_1.0).run_ok(&format!(
        "echo 1 >{all}/arp_ignore; echo 2 >{all}/arp_announce; ip address add {VIP}/32 dev lo"
    ));
    for (name, text, copy) in
        [(LVS_1.0, master, "/root/master.conf"), (LVS_2.0, backup, "/root/backup.conf")]
    {
        write(site, name, "/etc/keepalived/keepalived.conf", &text);
        write(site, LVS_1.0, copy, &text);
        site.machine(name).run_ok("systemctl start keepalived");
    }
}

fn served(site: &Site, by: &str) {
    eventually(&format!("{by} serves the page"), SPAN, || {
        site.lab.node(CLIENT.0).namespace.run_inside(|| fetch(HTTP_SERVICE, http_timeout())).ok()
    });
}

/// Waits until what a command prints on the first director fits.
fn shows(site: &Site, command: &str, fits: impl Fn(&str) -> bool) {
    let mut last = String::new();
    let seen = pace::poll_until(SPAN, || {
        last = String::from_utf8_lossy(&site.machine(LVS_1.0).run(command).stdout).into_owned();
        fits(&last).then_some(())
    });
    assert!(seen.is_some(), "`{command}` says: {last}");
}

#[test]
fn a_keepalived_pair_and_a_consul_become_a_fleet_with_dashboards() {
    Lab::require_ipvs();
    let steps = section(TEXT, "## Walk-through").expect("the page has a walk-through");
    let [install, import, take, stop, discover, watch] = &blocks(steps, Some("sh"))[..] else {
        panic!("the page has commands that nobody runs")
    };
    let site = Site::boot(Path::new("/"));
    let outside = site.lab.node(CLIENT.0);
    start_keepalived(&site);
    served(&site, "keepalived");

    site.run_commands(install);
    site.run_commands(import);
    shows(&site, "lvsctl status", |status| status.contains("yielding"));
    served(&site, "keepalived, beside the fleet,");
    site.run_commands(take);
    shows(&site, "lvsctl status -o json", |status| {
        status.contains(r#""holder": "lvs-2""#) && !status.contains("yielding")
    });
    site.run_commands(stop);
    served(&site, "the fleet");

    let certificate =
        CertificateAuthority::new("consul").issue_node(&site.lab.directory(CLIENT.0), "consul");
    let mut consul = Consul::start(&site.lab, outside, &certificate);
    consul.allow_anonymous_reads();
    consul.publish(&[("192.168.3.3:80", 1)]);
    let client =
        HttpClient::start(outside, HTTP_SERVICE, Duration::from_millis(50), http_timeout() * 4);
    write(&site, LVS_1.0, "/root/web.yaml", &blocks(TEXT, Some("yaml"))[0]);
    site.run_commands(discover);
    link::add_address(&site.lab.node(RS_1.0).namespace, "eth0", Ipv4Addr::new(192, 168, 3, 4));
    consul.publish(&[("192.168.3.3:80", 1), ("192.168.3.4:80", 2)]);
    shows(&site, "lvsctl ipvs list", |table| table.contains("192.168.3.4:80"));
    let lost: Vec<String> =
        client.requests().into_iter().filter_map(|it| it.result.err()).collect();
    assert_eq!(lost, [""; 0], "the pool changed its source under load");
    drop((client, consul));

    site.run_commands(watch);
    let [ca, cert, key] = ["ca", "cert", "key"]
        .map(|name| site.machine(LVS_1.0).host_path(&format!("/root/lvsmesh/{name}.pem")));
    let prometheus = Prometheus::start(&site.lab, outside, &CertificateFiles { ca, cert, key });
    // This fleet has no sorry pool and tracks nothing.
    let applies = |query: &String| !query.contains("sorry") && !query.contains("lvsmesh_track_");
    let queries = Prometheus::queries().into_iter().filter(applies);
    for query in
        queries.chain(["sum(up) == 3", "lvsmesh_service_connections_total > 0"].map(Into::into))
    {
        eventually(&format!("{query} finds data"), SPAN, || {
            prometheus.count_series(&query).filter(|found| *found > 0)
        });
    }
}
