//! `mcast_src_ip`, `unicast_src_ip` and address labels. The events' scripts assert the same under both programs.

use lvsmesh_tests::differential::Event::{On, Returns};
use lvsmesh_tests::differential::{Scenario, Testbed};

use super::{A, B};

/// Records the source addresses of received adverts. `adverts-from IPV4 IPV6` waits until they are exactly these.
const INSTALL_ADVERT_RECORDER: &str = r#"nft -f - <<'END'
table inet adverts {
    set v4 { type ipv4_addr; flags dynamic; }
    set v6 { type ipv6_addr; flags dynamic; }
    chain prerouting {
        type filter hook prerouting priority 0
        meta l4proto 112 add @v4 { ip saddr }
        meta l4proto 112 add @v6 { ip6 saddr }
    }
}
END
install /dev/stdin /usr/local/bin/adverts-from <<'END'
#!/bin/sh -e
for attempt in $(seq 10); do
    nft 'flush set inet adverts v4; flush set inet adverts v6'
    sleep 2
    seen=$(nft list table inet adverts | sed -n 's/.*elements = { //p' | tr -d } | xargs)
    if [ "$seen" = "$*" ]; then exit; fi
done
echo "adverts came from: $seen" >&2
exit 1
END"#;

const HAS_LABELS: &str = "ip -4 -o address show label eth0:1 | grep -F 192.168.3.100/
    ip -4 -o address show label mail | grep -F 192.168.3.110/";
const HAS_NO_LABELS: &str = "! ip -4 -o address | grep -E 'eth0:1|mail'";
const HEARS_A: &str =
    "adverts-from 192.168.3.202 fd00:9::c0a8:365; ! lvsctl status | grep -E 'external|sources'";
const HEARS_B: &str = "adverts-from 192.168.3.201 fd00:9::c0a8:366";

pub(super) const SOURCES_AND_LABELS: Scenario = Scenario {
    config: r"
vrrp_instance VI_1 {
    interface eth0
    virtual_router_id 51
    priority PRIORITY
    mcast_src_ip 192.168.3.PRIORITY
    virtual_ipaddress {
        192.168.3.100/24 dev eth0 label eth0:1
    }
    virtual_ipaddress_excluded {
        192.168.3.110 label mail
    }
}
vrrp_instance VI_6 {
    interface eth0
    virtual_router_id 52
    priority PRIORITY
    unicast_src_ip fd00:9::OWN
    unicast_peer {
        fd00:9::PEER
    }
    virtual_ipaddress {
        fd00:9::100
    }
}",
    priorities: &[202, 201],
    setup_script: "",
    initial_real_server_count: 0,
    events: &[
        (On(A, HAS_LABELS), A, 0),
        (On(B, HEARS_A), A, 0),
        (On(A, "systemctl stop DAEMON"), B, 0),
        (On(B, HAS_LABELS), B, 0),
        (On(A, HEARS_B), B, 0),
        (On(A, HAS_NO_LABELS), B, 0),
        (Returns(A), A, 0),
        (On(B, HEARS_A), A, 0),
        (On(B, HAS_NO_LABELS), A, 0),
    ],
    expected_difference: None,
};

pub(super) fn boot_with_source_addresses() -> Testbed {
    let bench = Testbed::boot(2);
    for (name, priority) in [A, B].into_iter().zip(SOURCES_AND_LABELS.priorities) {
        let own = bench.lab.node(name).address;
        // Neither source is the interface's first address. For IPv6, that is the one added last.
        bench.lab.run_on(
            name,
            &format!(
                "ip address add 192.168.3.{priority}/24 dev eth0
                sysctl -q net.ipv6.conf.eth0.disable_ipv6=0
                ip address add fd00:9::{own}/64 dev eth0 nodad
                ip address add fd00:8::{own}/64 dev eth0 nodad"
            ),
        );
        bench.machines[name].run_ok(INSTALL_ADVERT_RECORDER);
    }
    bench
}

#[test]
fn advert_sources_and_address_labels_behave_like_keepalived() {
    boot_with_source_addresses().compare_with_keepalived(&SOURCES_AND_LABELS);
}
