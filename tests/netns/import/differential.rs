//! Setups without IPVS behave the same under lvsmesh and keepalived. Setups with IPVS are in
//! `balancing/ipvs_differential.rs`.

mod exports;
mod sources_and_labels;
mod tracking;

use lvsmesh_tests::differential::Event::{Dies, On, Returns, Switch};
use lvsmesh_tests::differential::{Scenario, Testbed};
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, VIP};

const A: &str = LVS_1.0;
const B: &str = LVS_2.0;

const HAPROXY: Scenario = Scenario {
    config: r#"
global_defs {
    script_user root
}
vrrp_script chk_haproxy {
    script "killall -0 haproxy"
    interval 1
}
vrrp_instance VI_1 {
    state BACKUP
    interface eth0
    virtual_router_id 51
    priority PRIORITY
    virtual_ipaddress {
        192.168.3.100/24
    }
    track_script {
        chk_haproxy
    }
    notify_master "/usr/local/bin/record role 'is master'"
    notify_backup "/usr/local/bin/record role backup"
    notify_fault "/usr/local/bin/record role fault"
    notify_stop "/usr/local/bin/record role stop"
    notify /usr/local/bin/record nobody
}"#,
    priorities: &[101, 100],
    setup_script: "printf 'listen web\n bind :80\n' >/run/haproxy.cfg; killall -0 haproxy || haproxy -D -f /run/haproxy.cfg >/dev/null 2>&1",
    initial_real_server_count: 0,
    events: &[
        (On(A, "killall -w haproxy"), B, 0),
        (On(A, "haproxy -D -f /run/haproxy.cfg >/dev/null 2>&1"), A, 0),
        (On(A, "systemctl stop DAEMON"), B, 0),
        (Returns(A), A, 0),
        (Dies(A), B, 0),
        (Returns(A), A, 0),
    ],
    expected_difference: None,
};

const STANDBY_FAULTS: Scenario = Scenario {
    config: r#"
vrrp_instance VI_1 {
    interface eth0
    virtual_router_id 51
    priority PRIORITY
    higher_prio_send_advert true
    virtual_ipaddress {
        192.168.3.100/24
    }
    virtual_routes {
        172.16.0.0/16 via 192.168.3.3
    }
    notify_master "/usr/local/bin/record role master"
    notify_master_rx_lower_pri "/usr/local/bin/record role master"
    notify_backup "/usr/local/bin/record role backup"
    notify_fault "/usr/local/bin/record role fault"
    notify_stop "/usr/local/bin/record role stop"
}"#,
    setup_script: "",
    events: &[
        (On(B, "systemctl stop DAEMON"), A, 0),
        (Returns(B), A, 0),
        (Dies(B), A, 0),
        (Returns(B), A, 0),
        (Switch("ip link set port1 nomaster; sleep 8"), A, 0),
        (Switch("ip link set port1 master br0; sleep 5"), A, 0),
        (On(A, "systemctl stop DAEMON"), B, 0),
        (Returns(A), A, 0),
    ],
    ..HAPROXY
};

const GATEWAY: Scenario = Scenario {
    config: r#"
vrrp_sync_group GATE {
    group {
        OUTSIDE
        INSIDE
    }
    notify /usr/local/bin/record
}
vrrp_instance OUTSIDE {
    interface eth0
    virtual_router_id 51
    priority PRIORITY
    virtual_ipaddress {
        192.168.3.100/24
        203.0.113.1/24 dev eth2
    }
    virtual_routes {
        default via 203.0.113.50 dev eth2 table 10
        src 192.168.3.100 to 172.16.0.0/16 via 192.168.3.3 dev eth0 metric 20
        blackhole 198.18.0.0/15
    }
    virtual_rules {
        from 10.0.0.0/24 table 10 priority 100
        fwmark 7 table 10 priority 101
    }
}
vrrp_instance INSIDE {
    interface eth1
    virtual_router_id 52
    priority PRIORITY
    virtual_ipaddress {
        10.0.0.1/24
    }
}"#,
    priorities: &[150, 100],
    setup_script: "ip -4 address flush dev eth2",
    initial_real_server_count: 0,
    events: &[
        (On(A, "ping -c1 -w10 -I 203.0.113.1 203.0.113.3"), A, 0),
        (Switch("ip link set eth1-lvs-1 down"), B, 0),
        (On(B, "ping -c1 -w10 -I 203.0.113.1 203.0.113.3"), B, 0),
        (Switch("ip link set eth1-lvs-1 up"), A, 0),
        (Dies(A), B, 0),
        (Returns(A), A, 0),
    ],
    expected_difference: None,
};

const KUBERNETES: Scenario = Scenario {
    config: r#"
vrrp_script check_apiserver {
    script "/usr/bin/test -e /run/apiserver"
    weight -2
    fall 2
    rise 2
}
track_file maintenance {
    file /run/maintenance
}
vrrp_instance VI_1 {
    state BACKUP
    interface eth0
    virtual_router_id 51
    priority PRIORITY
    authentication {
        auth_type PASS
        auth_pass 42
    }
    virtual_ipaddress {
        192.168.3.100
    }
    track_script {
        check_apiserver
    }
    track_file {
        maintenance weight 0
    }
    track_interface {
        eth1 weight -50
    }
}"#,
    priorities: &[101, 100, 90],
    setup_script: "touch /run/apiserver; echo 0 >/run/maintenance",
    initial_real_server_count: 0,
    events: &[
        (On(A, "rm /run/apiserver"), B, 0),
        // The script's weight is too small to drop either director below the third.
        (On(B, "rm /run/apiserver"), A, 0),
        (Switch("ip link set eth1-lvs-1 down"), B, 0),
        (On(B, "echo 1 >/run/maintenance"), "lvs-3", 0),
        (Switch("ip link set eth1-lvs-1 up"), A, 0),
        (Dies(A), "lvs-3", 0),
        (Returns(A), A, 0),
    ],
    expected_difference: None,
};

const VIRTUAL_MAC: Scenario = Scenario {
    config: r"
vrrp_instance VI_1 {
    interface eth0
    use_vmac
    virtual_router_id 51
    priority PRIORITY
    virtual_ipaddress {
        192.168.3.100
    }
}",
    priorities: &[101, 100],
    setup_script: "",
    initial_real_server_count: 0,
    events: &[
        (Dies(A), B, 0),
        (Returns(A), A, 0),
        (On(A, "systemctl stop DAEMON"), B, 0),
        (Returns(A), A, 0),
    ],
    expected_difference: None,
};

#[test]
fn haproxy_pair_behaves_like_keepalived() {
    Testbed::boot(2).compare_with_keepalived(&HAPROXY);
}

#[test]
fn standby_restarts_and_healed_split_behave_like_keepalived() {
    Testbed::boot(2).compare_with_keepalived(&STANDBY_FAULTS);
}

#[test]
fn nat_gateway_with_routes_behaves_like_keepalived() {
    Testbed::boot(2).compare_with_keepalived(&GATEWAY);
}

#[test]
fn three_kubernetes_api_nodes_behave_like_keepalived() {
    Testbed::boot(3).compare_with_keepalived(&KUBERNETES);
}

/// The client ignores ARP: its entry for the VIP is permanent.
#[test]
fn virtual_mac_behaves_like_keepalived_and_survives_the_takeover() {
    let bench = Testbed::boot(2);
    bench.lab.run_on(
        CLIENT.0,
        &format!("ip neighbour replace {VIP} lladdr 00:00:5e:00:01:33 dev eth0 nud permanent"),
    );
    bench.compare_with_keepalived(&VIRTUAL_MAC);

    bench.start_keepalived(&VIRTUAL_MAC);
    bench.start_lvsmesh(&VIRTUAL_MAC);
    for name in [B, A] {
        bench.wait_until_held_by(A);
        bench.machines[name].run_ok("systemctl stop keepalived");
    }
    bench.wait_until_held_by(A);
    bench.machines[A].run_ok("ip -o link show up | grep -q lvsvr");
}

/// A script whose commands a sandbox would forbid or redirect.
const PRIVILEGED_SCRIPT: &str = r#"#!/bin/sh -e
ping -c1 -w10 192.168.3.3
echo master | tee /run/state /tmp/state /etc/state
chown nobody /etc/state
mount -t tmpfs tmpfs /mnt
# As sendmail's helper is.
install -m 2755 -g mail /usr/bin/id /usr/local/bin/postdrop
test "$(setpriv --reuid nobody postdrop -gn)" = mail
echo 'events {} http { server { listen 81; return 200 up; } }' >/run/nginx.conf
nginx -c /run/nginx.conf
touch /run/done
"#;

const SCRIPTS: Scenario = Scenario {
    config: r#"
vrrp_script uplink {
    script "ip link show eth0"
    user nobody
}
vrrp_instance VI_1 {
    interface eth0
    virtual_router_id 51
    virtual_ipaddress {
        192.168.3.100
    }
    track_script {
        uplink
    }
    notify_master /usr/local/bin/promote
}"#,
    setup_script: "",
    events: &[],
    ..HAPROXY
};

#[test]
fn scripts_run_as_in_a_root_shell_and_the_agent_keeps_its_sandbox() {
    let bench = Testbed::boot(1);
    let machine = &bench.machines[A];
    std::fs::write(machine.host_path("/usr/local/bin/promote"), PRIVILEGED_SCRIPT).unwrap();
    machine.run_ok("chmod 755 /usr/local/bin/promote");
    bench.start_lvsmesh(&SCRIPTS);
    machine.retry_until_ok("test -e /run/done; lvsctl status | grep -E '^(SERVING|DEGRADED)'");
    assert_eq!(machine.run_ok("cat /tmp/state; stat -c %a /run/state"), "master\n644\n");

    machine.run_ok(
        r#"printf '[track.commands]\nping = ["/usr/bin/ping", "-c1", "192.168.3.3"]\netc = ["/usr/bin/touch", "/etc/x"]\n' >>/etc/lvsmesh/agent.toml
        sed -i '0,/^\[track\]/s//[track]\nuser = "root"/' /etc/lvsmesh/agent.toml
        chmod 777 /usr/local/bin/promote; systemctl restart lvs-scripts lvs-agent"#,
    );
    machine
        .retry_until_ok("lvsctl status | grep -q 'other users can write /usr/local/bin/promote'");
    machine.retry_until_ok(
        "lvsctl status | grep -q 'etc fails.*exit status: 1: .*Read-only file system'",
    );
    machine.run_ok("! lvsctl status | grep 'ping fails'");
    assert_eq!(
        machine.run_ok("curl -s --noproxy '*' 127.0.0.1:81"),
        "up",
        "the daemon outlives both units"
    );
}
