//! The other direction: each setup's export has the same holders under keepalived as the fleet.

use lvsmesh_tests::differential::Correction;

use super::sources_and_labels::{SOURCES_AND_LABELS, boot_with_source_addresses};
use super::tracking::{ADVERTS_ON_ANOTHER_LINK, DIRECT_CABLE};
use super::*;

/// Imports as `failback: never`.
const EQUAL_PRIORITIES: Scenario = Scenario {
    config: r#"
vrrp_script app {
    script "/usr/bin/test ! -e /run/failed"
    weight -2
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
}"#,
    priorities: &[100, 100],
    setup_script: "rm -f /run/failed",
    events: &[
        (On(A, "touch /run/failed"), B, 0),
        (On(A, "rm /run/failed; sleep 5"), B, 0),
        (On(B, "touch /run/failed"), A, 0),
    ],
    ..HAPROXY
};

#[test]
fn weights_with_equal_priorities() {
    Testbed::boot(2).replay_export(&EQUAL_PRIORITIES, &[]);
}

#[test]
fn fleet_has_the_expected_holders_with_equal_priorities() {
    Testbed::boot(2).compare_with_keepalived(&EQUAL_PRIORITIES);
}

#[test]
fn gateway_with_an_unnumbered_link() {
    Testbed::boot(2).replay_export(&GATEWAY, &[]);
}

#[test]
fn haproxy_pair() {
    Testbed::boot(2).replay_export(&HAPROXY, &[]);
}

#[test]
fn standby_faults() {
    Testbed::boot(2).replay_export(&STANDBY_FAULTS, &[]);
}

#[test]
fn three_api_nodes() {
    Testbed::boot(3).replay_export(&KUBERNETES, &[]);
}

#[test]
fn virtual_mac() {
    Testbed::boot(2).replay_export(&VIRTUAL_MAC, &[]);
}

#[test]
fn adverts_on_another_link() {
    Testbed::boot(2).replay_export(&ADVERTS_ON_ANOTHER_LINK, &[]);
}

#[test]
fn direct_cable_after_following_the_note() {
    let correction = Correction {
        note: "add dont_track_primary",
        sed_script: "/^ *interface eth1/a dont_track_primary",
    };
    Testbed::boot(2).replay_export(&DIRECT_CABLE, &[correction]);
}

#[test]
fn advert_sources_after_following_the_notes() {
    let corrections = [
        Correction {
            note: "set mcast_src_ip",
            sed_script: "/virtual_router_id 51/a mcast_src_ip 192.168.3.PRIORITY",
        },
        Correction {
            note: "set unicast_src_ip",
            sed_script: "/virtual_router_id 52/a unicast_src_ip fd00:9::OWN",
        },
        Correction {
            note: "list only the others",
            sed_script: "/fd00:9::c0a8/d; /unicast_peer {/a fd00:9::PEER",
        },
    ];
    boot_with_source_addresses().replay_export(&SOURCES_AND_LABELS, &corrections);
}
