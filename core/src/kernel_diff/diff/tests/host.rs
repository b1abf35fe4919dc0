//! Tests for addresses on `lo` and sysctls in common operational cases.

use super::*;

/// Builds a real server configuration with one VIP and its ARP sysctls.
fn sample_real_server_config() -> RealServerConfig {
    RealServerConfig {
        addresses: [ip(100)].into(),
        sysctls: [(Sysctl(ARP_IGNORE.into()), 1), (Sysctl(ARP_ANNOUNCE.into()), 2)].into(),
        ..RealServerConfig::default()
    }
}

fn observed_host(
    arp_ignore: i64,
    arp_announce: i64,
    addresses: impl IntoIterator<Item = Address>,
) -> Observed {
    Observed {
        table: None,
        addresses: addresses.into_iter().collect(),
        sysctls: [
            (Sysctl(ARP_IGNORE.into()), arp_ignore),
            (Sysctl(ARP_ANNOUNCE.into()), arp_announce),
        ]
        .into(),
        ..Observed::default()
    }
}

#[test]
fn sysctls_are_set_before_vip_is_added_and_restored_after_removal() {
    let plan =
        NodePlan { revision: 3, real_server: sample_real_server_config(), ..NodePlan::default() };
    let setup = diff(&observed_host(0, 0, []), &plan, &Owned::default());
    insta::assert_snapshot!(format_ops(&setup), @r"
    set net/ipv4/conf/all/arp_announce to 2: is 0, revision 3 needs at least 2
    set net/ipv4/conf/all/arp_ignore to 1: is 0, revision 3 needs at least 1
    add address 192.0.2.100 to lo: a VIP that this real server serves, in revision 3
    ");

    let cleanup = teardown(&observed_host(1, 2, [marked_address("lo", ip(100))]), &setup.settled);
    insta::assert_snapshot!(format_ops(&cleanup), @r"
    remove address 192.0.2.100 from lo: created by lvsmesh, and not needed by a removed node
    set net/ipv4/conf/all/arp_announce to 0: was 0 before lvsmesh raised it, not needed by a removed node
    set net/ipv4/conf/all/arp_ignore to 0: was 0 before lvsmesh raised it, not needed by a removed node
    ");
}

#[test]
fn new_vip_is_added_before_old_vip_is_removed() {
    let config = RealServerConfig { addresses: [ip(101)].into(), ..sample_real_server_config() };
    let plan = NodePlan { revision: 4, real_server: config, ..NodePlan::default() };
    let owned = Owned { addresses: [("lo".to_owned(), ip(100))].into(), ..Owned::default() };
    let replacing = diff(&observed_host(1, 2, [marked_address("lo", ip(100))]), &plan, &owned);
    insta::assert_snapshot!(format_ops(&replacing), @r"
    add address 192.0.2.101 to lo: a VIP that this real server serves, in revision 4
    remove address 192.0.2.100 from lo: created by lvsmesh, and not needed by revision 4
    ");
}

#[test]
fn manually_added_vip_and_manually_set_sysctl_are_left_alone() {
    let plan =
        NodePlan { revision: 3, real_server: sample_real_server_config(), ..NodePlan::default() };
    let by_hand = observed_host(2, 2, [unmarked_address("lo", ip(100))]);

    let adopted = diff(&by_hand, &plan, &Owned::default());
    assert_eq!(adopted.ops, vec![], "a higher value and an unmarked VIP are right already");
    assert_eq!(adopted.record.addresses, BTreeSet::new());
    assert_eq!(adopted.record.sysctls, BTreeMap::new(), "what was not raised is not given back");

    let changed = Owned {
        sysctls: [(Sysctl(ARP_IGNORE.into()), SettingChange { before: 0, ours: 1 })].into(),
        ..adopted.settled
    };
    let cleanup = teardown(&by_hand, &changed);
    assert_eq!(cleanup.ops, vec![], "arp_ignore is 2, which we never wrote");
    assert_eq!(cleanup.settled, changed, "ARP settings stay recorded while they hide the VIP");
}

#[test]
fn sysctl_set_twice_keeps_its_original_value_for_restore() {
    let plan =
        NodePlan { revision: 3, real_server: sample_real_server_config(), ..NodePlan::default() };
    let change = SettingChange { before: 1, ours: 2 };
    let owned =
        Owned { sysctls: [(Sysctl(ARP_ANNOUNCE.into()), change)].into(), ..Owned::default() };

    let lowered_by_hand = observed_host(1, 0, [marked_address("lo", ip(100))]);
    let result = diff(&lowered_by_hand, &plan, &owned);
    assert_eq!(result.ops.len(), 1, "{:?}", result.ops);
    assert_eq!(result.record.sysctls, owned.sysctls);
}

/// `proc_do_sync_threshold` requires the threshold to be below the period after each of the two writes.
#[test]
fn sync_threshold_stays_below_sync_period_after_every_write() {
    let sysctl = |name: &str| Sysctl(format!("net/ipv4/vs/{name}"));
    for (initial, desired) in
        [((3, 50), (1, 2)), ((1, 2), (3, 50)), ((60, 100), (3, 50)), ((3, 50), (60, 100))]
    {
        let director = DirectorSettings {
            sysctls: [("sync_threshold", desired.0), ("sync_period", desired.1)]
                .map(|(name, value)| (sysctl(name), Want::Exactly(value)))
                .into(),
            ..DirectorSettings::default()
        };
        let plan = NodePlan { revision: 3, director, ..NodePlan::default() };
        let mut current: BTreeMap<Sysctl, i64> =
            [(sysctl("sync_threshold"), initial.0), (sysctl("sync_period"), initial.1)].into();
        let observed = Observed { sysctls: current.clone(), ..Observed::default() };
        let setup = diff(&observed, &plan, &Owned::default());
        let cleanup = teardown(
            &Observed { sysctls: desired_sysctl_values(&plan), ..observed },
            &setup.settled,
        );
        for op in setup.ops.iter().chain(&cleanup.ops) {
            let Action::Host(HostAction::SetSysctl { name, value }) = &op.action else {
                panic!("{op:?}")
            };
            current.insert(name.clone(), *value);
            assert!(
                current[&sysctl("sync_threshold")] < current[&sysctl("sync_period")],
                "{initial:?} {desired:?}: {op:?}"
            );
        }
        assert_eq!(current[&sysctl("sync_period")], initial.1, "it was given back");
    }
}

fn desired_sysctl_values(plan: &NodePlan) -> BTreeMap<Sysctl, i64> {
    plan.director.sysctls.iter().map(|(name, want)| (name.clone(), want.value())).collect()
}

/// The director adds its VIPs to `lo` like a real server, keeps them as holder and as standby, and removes a VIP that
/// no role needs.
#[test]
fn responder_mode_director_keeps_vips_on_lo() {
    let director = DirectorSettings {
        addresses: [ip(100), ip(101)].into(),
        sysctls: [(Sysctl(ARP_IGNORE.into()), Want::AtLeast(1))].into(),
        ..DirectorSettings::default()
    };
    let dual_role = NodePlan {
        revision: 3,
        director,
        real_server: sample_real_server_config(),
        ..NodePlan::default()
    };
    insta::assert_snapshot!(format_ops(&diff(&observed_host(0, 2, []), &dual_role, &Owned::default())), @r"
    set net/ipv4/conf/all/arp_ignore to 1: is 0, revision 3 needs at least 1
    add address 192.0.2.100 to lo: a VIP that this real server serves, in revision 3
    add address 192.0.2.101 to lo: a VIP that this director may hold, in revision 3
    ");
    let lo_addresses = [100, 101].map(|last| marked_address("lo", ip(last)));
    let real_server_only =
        NodePlan { revision: 4, real_server: sample_real_server_config(), ..NodePlan::default() };
    let removal =
        diff(&observed_host(1, 2, lo_addresses.clone()), &real_server_only, &Owned::default());
    insta::assert_snapshot!(format_ops(&removal), @r"
    remove address 192.0.2.101 from lo: created by lvsmesh, and not needed by revision 4
    ");

    let [first_vip, second_vip] = lo_addresses;
    #[rustfmt::skip]
    let cases = [
        ("in place",        observed_host(1, 2, [first_vip.clone(), second_vip.clone()]), None),
        ("one is missing",  observed_host(1, 2, [first_vip.clone()]),                Some("VIP 192.0.2.101 not on lo")),
        ("not quiet",       observed_host(0, 2, [first_vip, second_vip]),                 Some("net/ipv4/conf/all/arp_ignore is 0, must be at least 1")),
        ("unreadable",      Observed::default(),                      Some("net/ipv4/conf/all/arp_ignore cannot be read")),
    ];
    for (case, observed, fault) in cases {
        assert_eq!(director_fault(&observed, &dual_role.director).as_deref(), fault, "{case}");
    }
    assert_eq!(director_fault(&Observed::default(), &DirectorSettings::default()), None);
}

#[test]
fn incomplete_real_server_setup_is_reported_with_reason() {
    let vip_on_lo = marked_address("lo", ip(100));
    let wrong_prefix = Address { prefix: 24, ..vip_on_lo.clone() };
    #[rustfmt::skip]
    let cases = [
        ("in place",            observed_host(1, 2, [vip_on_lo.clone()]),   None),
        ("stricter",            observed_host(2, 2, [vip_on_lo.clone()]),   None),
        ("sysctl too low",      observed_host(0, 2, [vip_on_lo]),           Some("net/ipv4/conf/all/arp_ignore is 0, must be at least 1")),
        ("no address",          observed_host(1, 2, []),             Some("VIP 192.0.2.100 not on lo")),
        ("a whole network",     observed_host(1, 2, [wrong_prefix]), Some("VIP 192.0.2.100 not on lo")),
        ("no sysctls",          Observed::default(),        Some("net/ipv4/conf/all/arp_announce cannot be read")),
    ];
    for (case, observed, fault) in cases {
        assert_eq!(
            real_server_fault(&observed, &sample_real_server_config()).as_deref(),
            fault,
            "{case}"
        );
    }

    let plan = NodePlan { real_server: sample_real_server_config(), ..NodePlan::default() };
    let withheld = diff(&Observed::default(), &plan, &Owned::default());
    assert_eq!(withheld.ops, vec![]);
    assert_eq!(
        withheld.withheld,
        ["VIP 192.0.2.100 is not added to lo: net/ipv4/conf/all/arp_announce cannot be read"]
    );
}
