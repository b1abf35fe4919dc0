//! The nftables table for `notrack` and source NAT, on the fake kernel and on Linux.

use std::net::IpAddr;
use std::process::Command;
use std::time::Duration;

use lvsmesh_core::kernel_diff::CONNTRACK_TABLE;
use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::kernel_diff::{
    ConntrackAction, ConntrackRules, ObservedConntrack, Selector, SourceNatRule,
};
use lvsmesh_core::model::{PortRange, Protocol};
use lvsmesh_kernel::fake::FakeKernel;
use lvsmesh_kernel::{Kernel, Linux, Scope};
use tokio::time::timeout;

use crate::{namespace, perform_all};

fn rules_of_every_kind() -> ConntrackRules {
    let ports = [PortRange { first: 80, last: 80 }, PortRange { first: 1024, last: 65535 }];
    let mut rules = ConntrackRules::default();
    for text in ["192.0.2.1", "192.0.2.2", "2001:db8::1"] {
        let address: IpAddr = text.parse().unwrap();
        let service = ServiceKey::Mark { ipv6: address.is_ipv6(), mark: 7 };
        let by_port = Protocol::ALL.map(|protocol| Selector::Ports(protocol, ports.into()));
        for selector in by_port.into_iter().chain([Selector::Mark(u32::MAX)]) {
            rules.source_nat.insert(SourceNatRule { address, selector, service });
        }
        rules.notrack.insert(address);
    }
    rules
}

async fn observe<K: Kernel>(kernel: &mut K) -> ObservedConntrack {
    kernel.observe(&Scope { conntrack: true, ..Scope::default() }).await.unwrap().conntrack
}

async fn assert_table_is_replaced_and_deleted<K: Kernel>(mut kernel: K) {
    assert_eq!(observe(&mut kernel).await, ObservedConntrack::Absent);
    let all = rules_of_every_kind();
    let only_notrack = ConntrackRules { notrack: all.notrack.clone(), ..ConntrackRules::default() };
    for (rules, other) in [(&all, &only_notrack), (&only_notrack, &all)] {
        perform_all(&mut kernel, [ConntrackAction::Set(rules.clone())]).await;
        let observed = observe(&mut kernel).await;
        assert!(rules.are_in_place(&observed) && !other.are_in_place(&observed), "{observed:?}");
    }
    perform_all(&mut kernel, [ConntrackAction::Clear]).await;
    assert_eq!(observe(&mut kernel).await, ObservedConntrack::Absent);
    assert!(kernel.perform(&ConntrackAction::Clear.into()).await.is_err());
}

#[tokio::test]
async fn fake_table_is_replaced_and_deleted() {
    assert_table_is_replaced_and_deleted(FakeKernel::new(&[])).await;
}

#[test]
fn linux_table_is_replaced_and_deleted() {
    namespace::run(|| async { assert_table_is_replaced_and_deleted(Linux::open().unwrap()).await });
}

#[test]
fn linux_external_changes_are_detected_and_a_saved_ruleset_can_be_restored() {
    namespace::run(|| async {
        let (mut kernel, rules) = (Linux::open().unwrap(), rules_of_every_kind());
        for (script, is_intact) in [
            ("nft flush ruleset", false),
            ("nft flush chain inet lvsmesh_conntrack prerouting", false),
            ("nft flush chain inet lvsmesh_conntrack postrouting", false),
            ("nft insert rule inet lvsmesh_conntrack postrouting accept", false),
            ("nft 'chain inet lvsmesh_conntrack prerouting { policy drop; }'", false),
            ("saved=$(nft list ruleset); nft flush ruleset; echo \"$saved\" | nft -f -", true),
        ] {
            perform_all(&mut kernel, [ConntrackAction::Set(rules.clone())]).await;
            assert!(
                Command::new("sh").args(["-ec", script]).status().unwrap().success(),
                "{script}"
            );
            assert_eq!(rules.are_in_place(&observe(&mut kernel).await), is_intact, "{script}");
        }
    });
}

const LONG_WAIT: Duration = Duration::from_secs(30);
const SEVERAL_POLLS: Duration = Duration::from_millis(700);

fn nft(command: &str) {
    assert!(Command::new("nft").arg(command).status().unwrap().success(), "{command}");
}

async fn reports_a_change(kernel: &mut Linux, within: Duration) -> bool {
    timeout(within, kernel.nft_tables_changed(&[CONNTRACK_TABLE])).await.is_ok()
}

#[test]
fn linux_reports_each_flush_even_if_it_precedes_the_first_wait() {
    namespace::run(|| async {
        let mut kernel = Linux::open().unwrap();
        for flush in ["first", "second"] {
            perform_all(&mut kernel, [ConntrackAction::Set(rules_of_every_kind())]).await;
            nft("flush ruleset");
            assert!(reports_a_change(&mut kernel, LONG_WAIT).await, "the {flush} flush");
            assert!(!reports_a_change(&mut kernel, SEVERAL_POLLS).await, "after the {flush} flush");
        }
    });
}

#[test]
fn linux_watches_only_its_own_table_and_subscribes_to_nothing() {
    namespace::run(|| async {
        let mut kernel = Linux::open().unwrap();
        perform_all(&mut kernel, [ConntrackAction::Set(rules_of_every_kind())]).await;
        assert!(reports_a_change(&mut kernel, LONG_WAIT).await);
        nft("add table inet other; add chain inet other input; add rule inet other input accept");
        assert!(!reports_a_change(&mut kernel, SEVERAL_POLLS).await);

        // The columns start with the socket, its protocol, its port and its multicast groups.
        let sockets = std::fs::read_to_string("/proc/thread-self/net/netlink").unwrap();
        let rows = sockets.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let groups: Vec<&str> = rows.filter(|row| row[1] == "12").map(|row| row[3]).collect();
        assert!(!groups.is_empty() && groups.iter().all(|it| *it == "00000000"), "{sockets}");

        nft(&format!("flush table inet {CONNTRACK_TABLE}"));
        assert!(reports_a_change(&mut kernel, LONG_WAIT).await);
    });
}
