//! The steps of `docs/migrate.md` with the package, on a pair whose backup is also a real server.

use std::path::Path;

use lvsmesh_tests::connections::start_tcp_echo;
use lvsmesh_tests::site::Site;

use super::*;
use crate::markdown::{fenced_blocks, section};

const GUIDE: &str = include_str!("../../../docs/migrate.md");
pub(super) const DIRECTORS: [&str; 2] = [LVS_1.0, LVS_2.0];

/// The guide's VIP group is `web`, and this pair's is `vi-1`.
fn commands_of(heading: &str) -> Vec<String> {
    let text = section(GUIDE, heading).expect("the guide has this section");
    fenced_blocks(text, Some("sh")).iter().map(|it| it.replace(" web ", " vi-1 ")).collect()
}

pub(super) fn follow(site: &Site, heading: &str) {
    commands_of(heading).iter().for_each(|commands| site.run_commands(commands));
}

fn start_keepalived(site: &Site, name: &str) {
    site.machine(name).run_ok("systemctl start keepalived");
    site.machine(name).retry_until_ok("[ $(ipvsadm -Sn | wc -l) = 3 ]");
    wait_until_served(&site.lab);
}

pub(super) fn boot() -> Site {
    let site = Site::boot_on(new_lab(), &[LVS_1, LVS_2, RS_1], Path::new("/"));
    for name in [LVS_2.0, RS_1.0] {
        add_hidden_vip(&site.lab, name, "lo");
        start_tcp_echo(site.lab.node(name), 80);
    }
    // Otherwise the backup balances its share of the clients again, and its stop breaks connections.
    site.lab.run_on(LVS_2.0, "echo 1 >/proc/sys/net/ipv4/vs/backup_only");
    for (name, text, copy) in [
        (LVS_1.0, include_str!("../../data/keepalived-master.conf"), "/root/master.conf"),
        (LVS_2.0, include_str!("../../data/keepalived-backup.conf"), "/root/backup.conf"),
    ] {
        // `keepalived -t` resolves the mail server, and the lab has no DNS.
        let text = &text.replace(
            "smtp_server linuxzen.com",
            "smtp_server 127.0.0.1\nlvs_sync_daemon eth0 VI_1",
        );
        for (machine, file) in [(name, "/etc/keepalived/keepalived.conf"), (LVS_1.0, copy)] {
            std::fs::write(site.machine(machine).host_path(file), text).expect("there is room");
        }
        start_keepalived(&site, name);
    }
    site
}

pub(super) fn install_and_import(site: &Site) {
    let install = commands_of("### Install").concat();
    site.run_commands(&install.replace("--roles director", "--roles director,realserver"));
    follow(site, "### Import");
    follow(site, "### Check the directors");
}

/// Asserts that each real server answers for the VIP. With the other one out of the table, persistence cannot hide it.
fn assert_each_server_serves(site: &Site, remove: impl Fn(Ipv4Addr), restore: impl Fn(Ipv4Addr)) {
    for (removed, left) in [(LVS_2.1, RS_1.1), (RS_1.1, LVS_2.1)] {
        remove(removed);
        eventually(&format!("{left} serves"), TIMEOUT, || {
            request(&site.lab, CLIENT.0).ok().filter(|server| *server == left.octets()[3])
        });
        restore(removed);
    }
}

#[test]
fn no_connection_breaks_in_the_trial_or_the_takeover_and_all_servers_serve_after_the_way_back() {
    let site = boot();
    let lab = &site.lab;
    let before = kernel_state(lab, &MEMBERS);
    let failures = failures_during(lab, || {
        install_and_import(&site);
        follow(&site, "### Apply and preview");
        let director = site.machine(LVS_1.0);
        director.run_ok("lvsctl status >status; grep '^SERVING.*on trial' status");
        director.run_ok("lvsctl drain rs-1 2>&1 | grep 'no effect on service'");
        director.retry_until_ok("lvsctl status | grep 'would change 192.168.3.3:80: weight is 3'");
        assert_unchanged(lab, &MEMBERS, &before);
        director.run_ok("lvsctl undrain rs-1");
    });
    assert_eq!(failures, [""; 0]);

    // Connections open before each command of the takeover, and all must last until its end.
    let takeover =
        [commands_of("### End the trial"), commands_of("### Take over the VIP")].concat().join(
            "
",
        );
    let director = site.machine(LVS_1.0);
    let mut open = Vec::new();
    for command in takeover.lines().filter(|line| !line.is_empty()) {
        for (client, _) in CLIENTS {
            let mut connections =
                Connections::open(lab.node(client), HTTP_SERVICE, 2, http_timeout());
            let servers = connections.probe_servers();
            open.push((command, connections, servers));
        }
        // The sync daemon sends a new connection within two seconds, and the agent notices a stop within one.
        std::thread::sleep(Duration::from_secs(3));
        site.run_commands(command);
        std::thread::sleep(Duration::from_secs(3));
    }
    director.retry_until_ok("lvsctl status -o json | grep 'holder.: .lvs-1'");
    for (command, connections, servers) in &mut open {
        assert_eq!(connections.count_survivors(servers), 2, "opened before `{command}`");
    }
    drop(open);
    follow(&site, "### Update the file");
    director.run_ok("lvsctl apply -f shop.yaml | grep 'nothing changed'");
    assert_each_server_serves(
        &site,
        |server| drop(director.run_ok(&format!("lvsctl override {server} --down"))),
        |server| drop(director.run_ok(&format!("lvsctl override {server} --clear"))),
    );

    follow(&site, "## Go back to keepalived");
    site.machine(RS_1.0).run_ok("apt-get remove -y lvsmesh");
    director.retry_until_ok(&format!("ip address show dev eth0 | grep {VIP}"));
    wait_until_served(lab);
    let edit_tables = |option: &str, server: Ipv4Addr| {
        for name in DIRECTORS {
            lab.run_on(name, &format!("ipvsadm {option} -t {VIP}:80 -r {server}:80"));
        }
    };
    assert_each_server_serves(&site, |it| edit_tables("-d", it), |it| edit_tables("-a", it));
}

#[test]
fn abandoned_trial_fails_no_request_and_leaves_the_machines_as_they_were() {
    let site = boot();
    let before = full_kernel_state(&site.lab);
    let failures = failures_during(&site.lab, || {
        install_and_import(&site);
        let director = site.machine(LVS_1.0);
        director.run_ok("lvsctl apply -f shop.yaml --confirm-within 20s --wait applied");
        director.retry_until_ok("lvsctl history | grep 'rolled back'");
        director.retry_until_ok("[ $(lvsctl node list | grep -c converged) = 3 ]");
        assert_eq!(full_kernel_state(&site.lab), before);

        follow(&site, "### Apply and preview");
        follow(&site, "### Back out");
    });
    assert_eq!(failures, [""; 0]);
    assert_eq!(full_kernel_state(&site.lab), before);
}
