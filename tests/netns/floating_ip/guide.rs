//! `docs/guides/floating-ip.md`, with the package, systemd, HAProxy and PostgreSQL.

use std::path::Path;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, LVS_1, VIP};
use lvsmesh_tests::pages::HttpClient;
use lvsmesh_tests::site::Site;
use lvsmesh_tests::{eventually, pace};

use super::{A, B};
use crate::releases::readme::markdown::fenced_blocks;

fn block(language: &str, index: usize) -> String {
    fenced_blocks(include_str!("../../../docs/guides/floating-ip.md"), Some(language)).remove(index)
}

fn append(text: &str) -> String {
    format!("cat >>/etc/lvsmesh/agent.toml <<'END'\n{text}\nEND\n")
}

/// Waits until the block's command prints its lines, apart from numbers and spacing.
fn shows(site: &Site, block: &str) {
    let (command, expected) =
        block.trim_start_matches("$ ").split_once('\n').expect("a command and its output");
    let words = |line: &str| {
        line.split_whitespace()
            .filter(|it| !it.chars().all(|c| c == '.' || c.is_ascii_digit()))
            .collect::<String>()
    };
    let mut output = String::new();
    let shown = pace::poll_until(Duration::from_secs(30), || {
        output = String::from_utf8_lossy(&site.machine(A).run(command).stdout).into_owned();
        expected.lines().map(words).eq(output.lines().map(words)).then_some(())
    });
    assert!(shown.is_some(), "{output}");
}

#[test]
fn a_haproxy_pair_fails_over_and_a_shutdown_refuses_no_connection() {
    let mut site = Site::boot(Path::new("/"));
    site.run_commands(&block("sh", 0));
    for name in [A, B] {
        let page = format!(
            "listen web\n mode http\n bind :81\n http-request return content-type a/b string {name}"
        );
        // Whatever stops slowly before the agent would widen the gap.
        let slow = "systemd-run -r -p After=lvs-agent.service -p 'ExecStop=/bin/sleep 2' true";
        let start = format!(
            "echo '{page}' >/etc/haproxy/haproxy.cfg; systemctl enable --now haproxy; {slow}"
        );
        site.machine(name).run_ok(&(append(&block("toml", 0)) + &start));
    }
    site.run_commands(&block("sh", 1));
    let client = HttpClient::start(
        site.lab.node(CLIENT.0),
        (VIP, 81).into(),
        Duration::from_millis(10),
        Duration::from_secs(3),
    );
    let served_by = |name: &str| {
        eventually(name, Duration::from_secs(30), || {
            client.requests().pop()?.result.ok().filter(|it| it == name)
        });
    };
    served_by(A);
    shows(&site, &block("text", 0));
    site.run_commands(&block("sh", 2));
    served_by(B);
    shows(&site, &block("text", 1));
    site.run_commands(&block("sh", 3));
    served_by(A);

    let before = client.requests().len();
    site.reboot(A, |_| served_by(B));
    let errors: Vec<String> =
        client.requests().drain(before..).filter_map(|it| it.result.err()).collect();
    // The one request that is under way cannot follow the VIP.
    assert!(errors.len() <= 1 && !errors.concat().contains("refused"), "{errors:?}");
    site.machine(A).retry_until_ok("lvsctl failover --to lvs-1");
    served_by(A);

    let machine = site.machine(A);
    machine.run_ok(&append("oops"));
    assert!(!machine.run("systemctl reload lvs-agent").status.success());
    machine.retry_until_ok("journalctl -u lvs-agent | grep 'is not valid TOML'");
    machine.retry_until_ok("lvsctl status | grep 'agent.toml is invalid'");
    served_by(A);
}

#[test]
fn the_vip_follows_the_postgresql_primary_and_never_a_replica() {
    let site = Site::boot(Path::new("/"));
    let postgres = |name: &str, lines: &str| {
        let path = "PATH=$PATH:$(ls -d /usr/lib/postgresql/*/bin | tail -1); export PGDATA=~/data";
        site.machine(name).run_ok(&format!("su - postgres -c 'set -e; {path}; {lines}'"))
    };
    let start = "pg_ctl start -l log -o -h0.0.0.0";
    let trust = "echo host all,replication all samenet trust >>data/pg_hba.conf";
    postgres(A, &format!("initdb -N; {trust}; {start}"));
    postgres(B, &format!("pg_basebackup -h {} -D data -R -c fast; {start}", LVS_1.1));
    site.run_commands(&(block("sh", 0) + &block("sh", 1)));
    // The reload has to start the script runner. Each failed check logs whether the VIP is still there.
    let item = block("toml", 1).replace(
        "-qx f",
        "-qx f && echo >>/tmp/passed || { ip -o -4 address show to VIP >>/tmp/held; exit 1; }",
    );
    for name in [B, A] {
        site.machine(name).run_ok(
            &(append(&item.replace("VIP", &VIP.to_string())) + "systemctl reload lvs-agent"),
        );
    }
    let writes =
        format!("PGCONNECT_TIMEOUT=2 psql -h {VIP} -U postgres -c 'SELECT txid_current()'");
    let has_vip =
        |name: &str| !site.machine(name).run_ok(&format!("ip address show to {VIP}")).is_empty();
    let replica_stays_out = || {
        pace::assert_no_fault_for("no VIP", Duration::from_secs(6), || has_vip(B).then(String::new))
    };
    site.machine(B).retry_until_ok(&writes);

    // Until an item has passed `rise` checks, its first failure counts.
    site.machine(A).retry_until_ok("[ $(wc -l </tmp/passed) -gt 2 ]");
    postgres(A, "pg_ctl stop -m immediate");
    eventually("the VIP is released", Duration::from_secs(20), || (!has_vip(A)).then_some(()));
    replica_stays_out();
    assert_eq!(site.machine(A).run_ok("wc -l </tmp/held"), "2\n", "`fall` checks");
    site.machine(B).retry_until_ok("lvsctl status | grep 'mandatory tracked program fails'");
    postgres(A, start);
    site.machine(B).retry_until_ok(&writes);

    site.lab.unplug(A);
    replica_stays_out();
    site.machine(B).run_ok("systemctl restart lvs-agent");
    replica_stays_out();
    postgres(B, "pg_ctl promote");
    site.machine("rs-1").retry_until_ok(&writes);
    assert_eq!(site.machine(B).run_ok("cat /tmp/held"), "");
}
