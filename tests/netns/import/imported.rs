//! Features that keepalived users rely on: non-conforming real servers, routes, a virtual MAC, and export back to
//! keepalived.

use std::net::Ipv4Addr;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::lab::ipv6_address;
use lvsmesh_tests::peers::start_nonconforming_servers;
use lvsmesh_tests::probe::{Echo, probe_once};
use lvsmesh_tests::{Fleet, Lab, eventually, timing};

const TIMEOUT: Duration = Duration::from_secs(30);

fn shell_output(fleet: &Fleet, name: &str, script: &str) -> String {
    let run = || Command::new("sh").args(["-c", script]).output().expect("there is a shell");
    String::from_utf8_lossy(&fleet.lab.node(name).namespace.run_inside(run).stdout).into_owned()
}

#[test]
fn nonconforming_real_servers_are_healthy_except_for_unsupported_ciphers() {
    let fleet = Fleet::start();
    let _servers = start_nonconforming_servers(&fleet.lab, fleet.lab.node(CLIENT.0));
    let refused = [8021, 8022].map(|port| {
        format!("real_server 192.168.3.3 {port} {{\n SSL_GET {{\n url {{\n path /\n }}\n }}\n }}\n")
    });
    let config =
        include_str!("../../data/keepalived-awkward.conf").trim_end().trim_end_matches('}');
    let config = format!("{config}{}}}", refused.concat())
        .replace("PRIORITY", "100")
        .replace("192.168.3.3 ", &format!("{} ", CLIENT.1));
    let file = fleet.lab.root_directory().join("awkward.conf");
    std::fs::write(&file, config).unwrap();
    let import = fleet.ctl.run(&[
        "import",
        "keepalived",
        "--fleet",
        lvsmesh_tests::document::FLEET,
        file.to_str().unwrap(),
    ]);
    assert!(import.err.contains("only CBC, RSA or DHE suites"), "{}", import.err);
    let _applied = fleet
        .ctl
        .apply(&import.expect_success().replace("interval: 2s", "interval: 100ms"), &[])
        .expect_success();
    fleet.wait_for_status("eleven are up, and two say why not", TIMEOUT, |status| {
        let is_reported = |port: &&str| {
            status.all_warnings().lines().any(|it| {
                it.contains(*port) && it.contains("use a check of kind `tcp` or `command`")
            })
        };
        status.services.first().is_some_and(|it| it.ready == 11)
            && ["8021", "8022"].iter().all(is_reported)
    });
    // Port 8014 responds before it reads the request. That is a race, so let many probes run.
    std::thread::sleep(Duration::from_secs(3));
    let log =
        fleet.node_names().iter().map(|name| fleet.agent(name).read_log()).collect::<String>();
    assert!(
        !log.lines().any(|it| it.contains("real server is down") && it.contains(":8014")),
        "{log}"
    );
}

const ROUTES_AND_RULES: &str = "
    routes: [{ to: 172.16.0.0/16, via: 198.51.100.9, table: 10 }, { to: 'fd00:9::/64', blackhole: true }]
    rules: [{ priority: 100, from: 10.9.0.0/24, table: 10 }]";

fn document_with_routes() -> Document {
    Document {
        addresses: format!("{VIP}/24, 198.51.100.1/24"),
        extra_vip_keys: format!("\n    keep_prefix: false{ROUTES_AND_RULES}"),
        ..Document::vip_only()
    }
}

#[test]
fn vip_routes_and_rules_are_kept_on_the_holder_and_move_when_it_is_killed() {
    let mut fleet = Fleet::start();
    fleet.apply(&document_with_routes());
    fleet.wait_until_held_by(LVS_1.0);
    let wait_for_entries = |fleet: &Fleet, name: &str, count: usize| {
        eventually(&format!("{name} has {count} routes and rules"), TIMEOUT, || {
            (shell_output(fleet, name, "ip route show table all; ip rule")
                .matches("proto 77")
                .count()
                == count)
                .then_some(())
        });
    };
    // The first VIP's network has a route already.
    wait_for_entries(&fleet, LVS_1.0, 4);
    wait_for_entries(&fleet, LVS_2.0, 0);
    fleet.lab.run_on(LVS_1.0, "ip route flush table 10");
    wait_for_entries(&fleet, LVS_1.0, 4);
    fleet.kill(LVS_1.0);
    wait_for_entries(&fleet, LVS_1.0, 0);
    wait_for_entries(&fleet, LVS_2.0, 4);

    fleet.apply(&Document {
        extra_vip_keys: document_with_routes()
            .extra_vip_keys
            .replace("198.51.100.9", "203.0.113.9"),
        ..document_with_routes()
    });
    fleet.wait_for_status("the refusal is shown", TIMEOUT, |status| {
        status.all_warnings().contains("172.16.0.0/16 via 203.0.113.9")
    });
    wait_for_entries(&fleet, LVS_2.0, 3);
    fleet.apply(&Document::vip_only());
    wait_for_entries(&fleet, LVS_2.0, 0);
}

#[test]
fn a_virtual_mac_moves_with_the_holder_and_no_standby_sends_from_it() {
    let fleet = Fleet::start();
    let _echoes = [LVS_1, LVS_2].map(|(name, _)| Echo::start(fleet.lab.node(name)));
    let mac = "00:00:5e:00:01:33";
    let counters = [LVS_1.0, LVS_2.0].map(|name| {
        let filter = format!("add table netdev t; add chain netdev t c {{ type filter hook egress device eth0 priority 0; }}; add rule netdev t c ether saddr {mac} counter");
        fleet.lab.run_on(name, &format!("nft '{filter}'; echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter"));
        name
    });
    let packets_sent = |name: &str| {
        shell_output(&fleet, name, "nft list table netdev t | grep -o 'packets [0-9]*'")
    };
    fleet.apply(&Document {
        attach: "responder",
        extra_vrrp_keys: ", virtual_mac: true".into(),
        ..Document::vip_only()
    });
    let wait_until_answered_by = |name: &str, vip: Ipv4Addr| {
        eventually(name, TIMEOUT, || (probe_once(fleet.client(), vip)? == name).then_some(()));
    };
    wait_until_answered_by(LVS_1.0, VIP);
    assert!(shell_output(&fleet, CLIENT.0, "ip neighbour").contains(mac));
    fleet.lab.run_on(
        CLIENT.0,
        &format!("ip neighbour replace {VIP} lladdr {mac} dev eth0 nud permanent"),
    );
    for [standby, holder] in [counters, [LVS_2.0, LVS_1.0]] {
        fleet.ctl.fail_over(&["--to", holder]);
        wait_until_answered_by(holder, VIP);
        let before = (packets_sent(standby), packets_sent(holder));
        // The standby must not send from the virtual MAC even if an operator brings the device up and uses it.
        fleet.lab.run_on(standby, "d=$(ip -o link | grep -o 'lvsvr[^@]*'); ip link set $d up; ping -c1 -w1 -I $d 192.168.3.3 || true");
        fleet.lab.run_on(RS_1.0, &format!("ip neighbour flush all; ping -c1 -w1 {VIP} || true"));
        timing::assert_no_fault_for("the holder answers", Duration::from_secs(2), || {
            probe_once(fleet.client(), VIP).filter(|name| name != holder)
        });
        assert_eq!(packets_sent(standby), before.0);
        assert_ne!(packets_sent(holder), before.1);
    }
    fleet.wait_for_status("nothing is wrong", TIMEOUT, |status| {
        !status.all_warnings().contains("vips/")
    });
    fleet.apply(&Document::vip_only());
    eventually("the devices are gone", TIMEOUT, || {
        (!shell_output(&fleet, LVS_2.0, "ip link").contains("lvsvr")).then_some(())
    });
}

const AGENT_CONFIG: &str = r#"
# With another user keepalived 2.2.7 cannot finish its test.
checks.user = "root"
checks.commands.old = ["/bin/echo", "it's"]
checks.script.alive = { command = ["/bin/echo", "-h{address}", "a b"], user = "root" }
track.script.proxy = { command = ["/bin/sh", "-c", "test -e /run/a || exit 1"], user = "root", weight = -5 }
track.process.nginx = { process = "nginx", arguments = ["-c"], match = "initial", quorum = 2 }
track.file.off = { path = "/run/off" }
track.interface.up = { interface = "lo" }
track.interface.own = { interface = "eth0" }
notify.instances.web = "VI_1"
notify.script.role = { vip = "web", command = ["/bin/echo", "{instance}", "{state}"], user = "root" }
notify.script.rs = { service = "[192.168.3.100]:tcp:80", real_server = "[192.168.3.3]:tcp:80", command = ["/bin/echo", "{state}"], user = "root" }
"#;

#[test]
fn exported_configuration_passes_keepalived_config_test() {
    let fleet = Fleet::start();
    let rest = "
pools:
  - name: web
    real_servers: [{ address: 192.168.3.3, port: 80 }, { address: 192.168.3.4, port: 80 }]
    check:
      - { kind: command, command: alive }
      - { kind: command, command: old }
      - { kind: file, file: /run/maintenance }
      - { kind: http, port: 9011, only: ['192.168.3.4:80'], headers: [{ name: Host, value: a.example }] }
services: [{ name: web, vip: web, port: 80, pool: web }]";
    let (agent, file) = (
        fleet.lab.root_directory().join("agent.toml"),
        fleet.lab.root_directory().join("keepalived.conf"),
    );
    std::fs::write(&agent, AGENT_CONFIG).unwrap();
    let unicast = Document { extra_vrrp_keys: ", peers: unicast".into(), ..document_with_routes() };
    let vmac = Document {
        attach: "responder",
        extra_vrrp_keys: ", peers: unicast, virtual_mac: true".into(),
        ..Document::vip_only()
    };
    let dual = Document { addresses: format!("{VIP}, 'fd00::100/64'"), ..Document::vip_only() };
    let extra_vip_groups =
        "  - { name: db, addresses: [192.168.3.110], interface: eth0, vrrp: { vrid: 52 } }\n"
            .into();
    let sync_group = Document { extra_vip_groups, ..Document::vip_only() };
    for (document, expected) in [
        (sync_group, "vrrp_sync_group default"),
        (unicast, "unicast_peer {\n        192.168.3.102\n    }"),
        (vmac, "use_vmac"),
        (dual, "fd00::100/64"),
        (
            Document { pools_and_services: rest.into(), ..document_with_routes() },
            "misc_path \"/bin/echo -h192.168.3.4 'a b'\"",
        ),
    ] {
        fleet.apply(&document);
        let exported = fleet
            .ctl
            .run(&["export", "keepalived", "--agent-config", agent.to_str().unwrap()])
            .expect_success();
        assert!(exported.contains(expected), "{exported}");
        std::fs::write(&file, &exported).unwrap();
        let test_output = shell_output(
            &fleet,
            LVS_1.0,
            &format!("setsid -w keepalived -t -f {} 2>&1; echo $?", file.display()),
        );
        assert_eq!(test_output, "0\n", "{exported}");
    }
}

#[test]
fn a_virtual_mac_works_over_ipv6() {
    let fleet =
        Fleet::start_on(Lab::dual_stack(&[LVS_1, LVS_2, RS_1, CLIENT]), &Options::default());
    let _echoes = [LVS_1, LVS_2].map(|(name, _)| Echo::dual_stack(fleet.lab.node(name)));
    let (vip, extra_vrrp_keys) = (ipv6_address(VIP), ", virtual_mac: true".to_owned());
    let capture = fleet.lab.start_capture();
    fleet.apply(&Document {
        addresses: format!("'{vip}'"),
        vrrp_version: 3,
        attach: "responder",
        extra_vrrp_keys,
        ..Document::vip_only()
    });
    for holder in [LVS_1.0, LVS_2.0] {
        fleet.ctl.fail_over(&["--to", holder]);
        eventually(holder, TIMEOUT, || (probe_once(fleet.client(), vip)? == holder).then_some(()));
    }
    assert!(shell_output(&fleet, CLIENT.0, "ip neighbour").contains("00:00:5e:00:02:33"));
    assert!(!capture.recent_adverts(Duration::from_secs(4)).is_empty());
    fleet.wait_for_status("the standby hears the adverts", TIMEOUT, |status| {
        !status.all_warnings().contains("advert")
    });
}
