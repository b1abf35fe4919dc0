//! Runs the walk-through in `docs/migrate.md` as written: from a keepalived pair and Consul to a fleet with discovery
//! and dashboards, and back.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::pages::{HttpClient, fetch_server_name};
use lvsmesh_tests::peers::{Consul, Prometheus};
use lvsmesh_tests::pki::{CertificateAuthority, CertificateFiles};
use lvsmesh_tests::reference::{HTTP_SERVICE, http_timeout};
use lvsmesh_tests::site::Site;
use lvsmesh_tests::{Lab, eventually, link, timing};

use crate::markdown::{fenced_blocks, section};

const MIGRATION_GUIDE: &str = include_str!("../../docs/migrate.md");
const TIMEOUT: Duration = Duration::from_secs(20);

fn write_file(site: &Site, machine: &str, file: &str, text: &str) {
    std::fs::write(site.machine(machine).host_path(file), text).expect("the machine has room");
}

/// Sets up the keepalived pair that the guide starts from.
fn start_keepalived(site: &Site) {
    let master = fenced_blocks(MIGRATION_GUIDE, Some("text")).remove(0);
    let backup = master.replace("priority 100", "priority 99");
    let conf_dir = "/proc/sys/net/ipv4/conf/all";
    site.machine(RS_1.0).run_ok(&format!(
        "echo 1 >{conf_dir}/arp_ignore; echo 2 >{conf_dir}/arp_announce; ip address add {VIP}/32 dev lo"
    ));
    for (name, text, copy) in
        [(LVS_1.0, master, "/root/master.conf"), (LVS_2.0, backup, "/root/backup.conf")]
    {
        write_file(site, name, "/etc/keepalived/keepalived.conf", &text);
        write_file(site, LVS_1.0, copy, &text);
        site.machine(name).run_ok("systemctl start keepalived");
    }
}

fn wait_until_served(site: &Site, server: &str) {
    eventually(&format!("{server} serves the page"), TIMEOUT, || {
        site.lab
            .node(CLIENT.0)
            .namespace
            .run_inside(|| fetch_server_name(HTTP_SERVICE, http_timeout()))
            .ok()
    });
}

/// Waits until the output of `command` on the first director satisfies `predicate`.
fn wait_for_command_output(site: &Site, command: &str, predicate: impl Fn(&str) -> bool) {
    let mut output = String::new();
    let matched = timing::poll_until(TIMEOUT, || {
        output = String::from_utf8_lossy(&site.machine(LVS_1.0).run(command).stdout).into_owned();
        predicate(&output).then_some(())
    });
    assert!(matched.is_some(), "`{command}` says: {output}");
}

fn go_back_to_keepalived(site: &Site) {
    // The export needs a static pool.
    site.machine(LVS_1.0).run_ok("lvsctl apply -f shop.yaml --yes --wait ready");
    let steps =
        section(MIGRATION_GUIDE, "## Go back to keepalived").expect("the page has a way back");
    for commands in fenced_blocks(steps, Some("sh")) {
        site.run_commands(&commands);
    }
    wait_until_served(site, "keepalived, with the export,");
}

#[test]
fn migration_guide_turns_keepalived_and_consul_into_a_monitored_fleet() {
    Lab::require_ipvs();
    let blocks_of = |heading| {
        fenced_blocks(
            section(MIGRATION_GUIDE, heading).expect("the page has this part"),
            Some("sh"),
        )
    };
    let parts = ["## The trial", "## The takeover", "## Next steps"].map(blocks_of).concat();
    let [install, import, check, apply, _back_out, end, take, stop, update, discover, watch] =
        &parts[..]
    else {
        panic!("the page has commands that nobody runs")
    };
    let site = Site::boot(Path::new("/"));
    let client_node = site.lab.node(CLIENT.0);
    start_keepalived(&site);
    wait_until_served(&site, "keepalived");

    site.run_commands(install);
    site.run_commands(import);
    site.run_commands(check);
    site.run_commands(apply);
    wait_for_command_output(&site, "lvsctl status", |status| {
        status.contains("on trial (served by lvs-1)")
    });
    wait_until_served(&site, "keepalived, beside the fleet,");
    site.run_commands(watch);
    let [ca, cert, key] = ["ca", "cert", "key"]
        .map(|name| site.machine(LVS_1.0).host_path(&format!("/root/lvsmesh/{name}.pem")));
    let prometheus = Prometheus::start(&site.lab, client_node, &CertificateFiles { ca, cert, key });
    // This includes alerts that are still waiting for their duration.
    eventually("a healthy trial raises no alert", TIMEOUT, || {
        let is_scraped = prometheus
            .count_series("min(count_over_time(lvsmesh_converged[1m])) > 2 and sum(up) == 3")?
            > 0;
        (is_scraped && prometheus.count_series("ALERTS")? == 0).then_some(())
    });
    site.run_commands(end);
    site.run_commands(take);
    wait_for_command_output(&site, "lvsctl status -o json", |status| {
        status.contains(r#""holder": "lvs-2""#) && !status.contains("yielding")
    });
    site.run_commands(stop);
    wait_until_served(&site, "the fleet");
    site.run_commands(update);

    let certificate =
        CertificateAuthority::new("consul").issue_node(&site.lab.directory(CLIENT.0), "consul");
    let mut consul = Consul::start(&site.lab, client_node, &certificate);
    consul.allow_anonymous_reads();
    consul.set_instances(&[("192.168.3.3:80", 1)]);
    let client =
        HttpClient::start(client_node, HTTP_SERVICE, Duration::from_millis(50), http_timeout() * 4);
    write_file(&site, LVS_1.0, "/root/web.yaml", &fenced_blocks(MIGRATION_GUIDE, Some("yaml"))[0]);
    site.run_commands(discover);
    link::add_address(&site.lab.node(RS_1.0).namespace, "eth0", Ipv4Addr::new(192, 168, 3, 4));
    consul.set_instances(&[("192.168.3.3:80", 1), ("192.168.3.4:80", 2)]);
    wait_for_command_output(&site, "lvsctl ipvs list", |table| table.contains("192.168.3.4:80"));
    let errors: Vec<String> =
        client.requests().into_iter().filter_map(|it| it.result.err()).collect();
    assert_eq!(errors, [""; 0], "the pool changed its source under load");
    drop((client, consul));

    // This fleet has no sorry pool and tracks nothing.
    let applies = |query: &String| !query.contains("sorry") && !query.contains("lvsmesh_track_");
    let queries = Prometheus::alert_and_dashboard_queries().into_iter().filter(applies);
    for query in
        queries.chain(["sum(up) == 3", "lvsmesh_service_connections_total > 0"].map(Into::into))
    {
        eventually(&format!("{query} finds data"), TIMEOUT, || {
            prometheus.count_series(&query).filter(|found| *found > 0)
        });
    }
    drop(prometheus);
    go_back_to_keepalived(&site);
}
