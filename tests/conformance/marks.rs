//! nftables rules for firewall marks, on the fake kernel and on Linux.

use std::process::Command;

use lvsmesh_core::kernel_diff::MarksAction;
use lvsmesh_core::kernel_diff::firewall_marks::{MarkRule, Marks, ObservedMarks};
use lvsmesh_core::model::{PortRange, Protocol};
use lvsmesh_kernel::fake::FakeKernel;
use lvsmesh_kernel::{Kernel, Linux, Scope};

use crate::{namespace, perform_all};

fn mark_rule(mark: u32, addresses: &[&str], protocol: Protocol, ports: &[(u16, u16)]) -> MarkRule {
    MarkRule {
        mark,
        addresses: addresses.iter().map(|address| address.parse().unwrap()).collect(),
        protocol,
        ports: ports.iter().map(|&(first, last)| PortRange { first, last }).collect(),
    }
}

async fn observed_marks<K: Kernel>(kernel: &mut K) -> ObservedMarks {
    kernel.observe(&Scope { marks: true, ..Scope::default() }).await.unwrap().marks
}

async fn assert_set_replaces_all_mark_rules<K: Kernel>(mut kernel: K) {
    assert_eq!(observed_marks(&mut kernel).await, ObservedMarks::Absent);
    // Cover both single values and sets, because nft prints them differently.
    for marks in [
        Marks::from([mark_rule(7, &["192.0.2.1"], Protocol::Tcp, &[(80, 80)])]),
        Marks::from([
            mark_rule(
                7,
                &["192.0.2.1", "192.0.2.2"],
                Protocol::Tcp,
                &[(80, 80), (443, 443), (8000, 8099)],
            ),
            mark_rule(u32::MAX, &["2001:db8::1", "2001:db8::2"], Protocol::Udp, &[(1, 65535)]),
            mark_rule(9, &["2001:db8::3"], Protocol::Sctp, &[(5060, 5061)]),
        ]),
        Marks::new(),
    ] {
        perform_all(&mut kernel, [MarksAction::Set(marks.clone())]).await;
        assert_eq!(
            observed_marks(&mut kernel).await,
            ObservedMarks::Present { rules: Some(marks) }
        );
    }
    perform_all(&mut kernel, [MarksAction::Clear]).await;
    assert_eq!(observed_marks(&mut kernel).await, ObservedMarks::Absent);
    assert!(kernel.perform(&MarksAction::Clear.into()).await.is_err(), "there is nothing left");
}

#[tokio::test]
async fn fake_setting_fwmark_rules_replaces_all_previous_rules() {
    assert_set_replaces_all_mark_rules(FakeKernel::new(&[])).await;
}

#[test]
fn linux_setting_fwmark_rules_replaces_all_previous_rules() {
    namespace::run(|| async { assert_set_replaces_all_mark_rules(Linux::open().unwrap()).await });
}

#[test]
fn linux_external_changes_to_the_nftables_table_are_detected() {
    namespace::run(|| async {
        let mut kernel = Linux::open().unwrap();
        let marks = Marks::from([mark_rule(7, &["192.0.2.1"], Protocol::Tcp, &[(80, 80)])]);
        for tampering in [
            "add rule inet lvsmesh prerouting tcp dport 81 drop",
            "insert rule inet lvsmesh prerouting accept",
            "flush chain inet lvsmesh prerouting",
            "add chain inet lvsmesh other",
            "chain inet lvsmesh prerouting { policy drop; }",
        ] {
            perform_all(&mut kernel, [MarksAction::Set(marks.clone())]).await;
            let status = Command::new("nft").args(tampering.split(' ')).status().unwrap();
            assert!(status.success(), "{tampering}");
            assert_ne!(
                observed_marks(&mut kernel).await,
                ObservedMarks::Present { rules: Some(marks.clone()) },
                "{tampering}"
            );
        }
    });
}
