//! `docs/guides/floating-ip.md` and `docs/guides/database.md`, with the package, systemd, HAProxy and PostgreSQL.

use std::path::Path;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, LVS_1, VIP};
use lvsmesh_tests::pages::HttpClient;
use lvsmesh_tests::site::Site;
use lvsmesh_tests::{eventually, timing};

use super::{A, B, untracked_pair_commands};
use crate::releases::readme::markdown::{fenced_blocks, section};

fn guide_code_block(language: &str, index: usize) -> String {
    fenced_blocks(include_str!("../../../docs/guides/floating-ip.md"), Some(language)).remove(index)
}

fn append_config_command(text: &str) -> String {
    format!("cat >>/etc/lvsmesh/agent.toml <<'END'\n{text}\nEND\n")
}

#[track_caller]
fn assert_output_matches_guide(site: &Site, block: &str) {
    if let Some(real) = site.transcript_mismatch(A, block) {
        panic!("{real}");
    }
}

#[test]
fn a_haproxy_pair_fails_over_and_a_shutdown_refuses_no_connection() {
    let mut site = Site::boot(Path::new("/"));
    site.run_commands(&guide_code_block("sh", 0));
    for name in [A, B] {
        let haproxy_config = format!(
            "listen web\n mode http\n bind :81\n http-request return content-type a/b string {name}"
        );
        // Add a unit that stops slowly before the agent, which would lengthen any downtime.
        let slow_unit = "systemd-run -r -p After=lvs-agent.service -p 'ExecStop=/bin/sleep 2' true";
        let start = format!(
            "echo '{haproxy_config}' >/etc/haproxy/haproxy.cfg; systemctl enable --now haproxy; {slow_unit}"
        );
        site.machine(name).run_ok(&start);
    }
    site.run_commands(&guide_code_block("sh", 1));
    let client = HttpClient::start(
        site.lab.node(CLIENT.0),
        (VIP, 81).into(),
        Duration::from_millis(10),
        Duration::from_secs(3),
    );
    let wait_until_served_by = |name: &str| {
        eventually(name, Duration::from_secs(30), || {
            client.requests().pop()?.result.ok().filter(|it| it == name)
        });
    };
    wait_until_served_by(A);
    assert_output_matches_guide(&site, &guide_code_block("text", 0));
    site.run_commands(&guide_code_block("sh", 2));
    wait_until_served_by(B);
    assert_output_matches_guide(&site, &guide_code_block("text", 1));
    site.run_commands(&guide_code_block("sh", 3));
    wait_until_served_by(A);

    let before = client.requests().len();
    site.reboot(A, |_| wait_until_served_by(B));
    let errors: Vec<String> =
        client.requests().drain(before..).filter_map(|it| it.result.err()).collect();
    // The one in-flight request cannot follow the VIP.
    assert!(errors.len() <= 1 && !errors.concat().contains("refused"), "{errors:?}");
    site.machine(A).fail_over_to("lvs-1");
    wait_until_served_by(A);

    // Each section of the guide can be appended to what `init` wrote. The test's own profile would be a second `[beat]`.
    let machine = site.machine(A);
    let sections = [0, 1].map(|index| guide_code_block("toml", index)).concat();
    machine.run_ok(&format!(
        "{{ grep -v '^.beat.$\\|^profile' /etc/lvsmesh/agent.toml; echo '{sections}'; }} >more.toml
         lvs-agent check-config --config more.toml"
    ));
    machine.run_ok(&append_config_command("oops"));
    assert!(!machine.run("systemctl reload lvs-agent").status.success());
    machine.retry_until_ok("journalctl -u lvs-agent | grep 'is not valid TOML'");
    machine.retry_until_ok("lvsctl status | grep 'agent.toml is invalid'");
    wait_until_served_by(A);
}

#[test]
fn the_vip_follows_the_postgresql_primary_and_never_a_replica() {
    let site = Site::boot(Path::new("/"));
    let postgres = |name: &str, lines: &str| {
        let path = "PATH=$PATH:$(ls -d /usr/lib/postgresql/*/bin | tail -1); export PGDATA=~/data";
        site.machine(name).run_ok(&format!("su - postgres -c 'set -e; {path}; {lines}'"))
    };
    let start = "pg_ctl start -l log -o -h0.0.0.0 -o -N5";
    let trust = "echo host all,replication all samenet trust >>data/pg_hba.conf";
    postgres(A, &format!("initdb -N; {trust}; {start}"));
    postgres(B, &format!("pg_basebackup -h {} -D data -R -c fast; {start}", LVS_1.1));
    site.run_commands(&untracked_pair_commands().concat());
    // The reload has to start the script runner. Each failed check logs whether the VIP is still there.
    let guide = include_str!("../../../docs/guides/database.md");
    let text = section(guide, "### With PostgreSQL alone").expect("the guide has the section");
    let recipe = fenced_blocks(text, Some("toml"))[0].replace("17/main", "data");
    let item = recipe.replace(
        "pg_isready -q",
        "pg_isready -q && echo >>/tmp/passed || { ip -o -4 address show to VIP >>/tmp/held; exit 1; }",
    );
    for name in [B, A] {
        site.machine(name).run_ok(
            &(append_config_command(&item.replace("VIP", &VIP.to_string()))
                + "systemctl reload lvs-agent"),
        );
    }
    let write_query =
        format!("PGCONNECT_TIMEOUT=2 psql -h {VIP} -U postgres -c 'SELECT txid_current()'");
    let has_vip =
        |name: &str| !site.machine(name).run_ok(&format!("ip address show to {VIP}")).is_empty();
    let assert_replica_has_no_vip = || {
        timing::assert_no_fault_for("no VIP", Duration::from_secs(6), || {
            has_vip(B).then(String::new)
        });
    };
    site.machine(B).retry_until_ok(&write_query);

    // Wait for `rise` passes, because until then a single failure marks the item as failed.
    site.machine(A).retry_until_ok("[ $(wc -l </tmp/passed) -gt 2 ]");
    site.machine(A).retry_until_ok("lvsctl status >status; grep 'meant to pass on one' status");

    site.machine(A).retry_until_ok(
        "psql -U postgres -c 'SELECT pg_sleep(300)' >/dev/null 2>&1 &
         psql -U postgres -c '' 2>&1 | grep 'too many clients'",
    );
    timing::assert_no_fault_for("a full primary keeps the VIP", Duration::from_secs(5), || {
        (!has_vip(A)).then(String::new)
    });
    postgres(A, "pg_ctl stop -m immediate");
    eventually("the VIP is released", Duration::from_secs(20), || (!has_vip(A)).then_some(()));
    assert_replica_has_no_vip();
    assert_eq!(site.machine(A).run_ok("wc -l </tmp/held"), "2\n", "`fall` checks");
    site.machine(B).retry_until_ok("lvsctl status | grep 'mandatory tracked script primary fails'");
    postgres(A, start);
    site.machine(B).retry_until_ok(&write_query);

    site.lab.unplug(A);
    assert_replica_has_no_vip();
    site.machine(B).run_ok("systemctl restart lvs-agent");
    assert_replica_has_no_vip();
    postgres(B, "pg_ctl promote");
    site.machine("rs-1").retry_until_ok(&write_query);
    assert_eq!(site.machine(B).run_ok("cat /tmp/held"), "");

    // The old primary has kept running.
    site.lab.plug(A);
    site.machine(B).retry_until_ok(
        "{ lvsctl status >status; [ $? = 3 ]; } && grep 'primary passes on lvs-1 and lvs-2' status",
    );
}
