//! Which links move a VIP, and the way back to keepalived.

use super::*;

/// `eth1` stands for a direct cable, which loses its carrier when the other director is switched off.
pub(super) const DIRECT_CABLE: Scenario = Scenario {
    config: "
vrrp_sync_group BOTH {
    group {
        PUBLIC
        CABLE
    }
}
vrrp_instance PUBLIC {
    interface eth0
    virtual_router_id 51
    priority PRIORITY
    virtual_ipaddress {
        192.168.3.100
    }
}
vrrp_instance CABLE {
    interface eth1
    virtual_router_id 52
    priority PRIORITY
    dont_track_primary
    virtual_ipaddress {
        10.0.0.1
    }
}",
    setup_script: "",
    events: &[
        (Dies(B), A, 0),
        (Switch("ip link set eth1-lvs-1 down; sleep 5"), A, 0),
        (Switch("ip link set eth1-lvs-1 up"), A, 0),
        (Returns(B), A, 0),
    ],
    ..HAPROXY
};

pub(super) const ADVERTS_ON_ANOTHER_LINK: Scenario = Scenario {
    config: "
vrrp_instance VI_1 {
    interface eth1
    virtual_router_id 51
    priority PRIORITY
    virtual_ipaddress {
        192.168.3.100 dev eth0
    }
}",
    events: &[
        (Switch("ip link set eth1-lvs-1 down"), B, 0),
        (Switch("ip link set eth1-lvs-1 up"), A, 0),
    ],
    ..DIRECT_CABLE
};

const SCRIPTS_WITHOUT_A_USER: Scenario = Scenario {
    config: r#"
vrrp_script app {
    script "/usr/bin/test ! -e /run/failed"
    interval 1
}
vrrp_instance VI_1 {
    interface eth0
    virtual_router_id 51
    priority PRIORITY
    virtual_ipaddress {
        192.168.3.100
    }
    track_script {
        app
    }
    notify_master "/usr/bin/touch /run/master"
}"#,
    events: &[],
    ..DIRECT_CABLE
};

#[test]
fn links_are_tracked_as_by_keepalived() {
    let testbed = Testbed::boot(2);
    testbed.compare_with_keepalived(&DIRECT_CABLE);
    testbed.compare_with_keepalived(&ADVERTS_ON_ANOTHER_LINK);
}

#[test]
fn exported_pair_runs_its_scripts_under_keepalived() {
    let testbed = Testbed::boot(2);
    testbed.start_lvsmesh(&SCRIPTS_WITHOUT_A_USER);
    testbed.wait_until_held_by(A);
    for (name, machine) in &testbed.machines {
        assert!(!machine.run("id keepalived_script").status.success());
        let export = format!(
            "lvsctl export keepalived --node {name} --agent-config /etc/lvsmesh/agent.toml"
        );
        machine.run_ok(&format!("{export} >/etc/keepalived/keepalived.conf"));
        assert_eq!(machine.run_ok("setsid -w keepalived -t 2>&1"), "");
    }
    for machine in testbed.machines.values().rev() {
        machine.run_ok("systemctl stop lvs-agent lvs-scripts; lvs-agent withdraw");
    }
    for machine in testbed.machines.values() {
        machine.run_ok("rm -f /run/master; systemctl start keepalived");
        testbed.wait_until_held_by(A);
    }
    testbed.machines[A].run_ok("touch /run/failed");
    testbed.wait_until_held_by(B);
    testbed.machines[B].retry_until_ok("test -e /run/master");
}
