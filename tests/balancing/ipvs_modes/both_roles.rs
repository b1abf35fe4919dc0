//! Dual-role nodes (director and real server) with tunnels and NAT: each serves its share of connections, whichever
//! node holds.

use lvsmesh_core::model::{Role, Scheduler};
use lvsmesh_tests::{Lab, link};

use super::site::{ForwardingVariant, Site, v4};
use super::{Connections, IpVersion};

const BOTH_ROLES: &[Role] = &[Role::Director, Role::RealServer];

/// Alternates the holder between two dual-role machines, and asserts that both serve each time.
fn assert_both_serve_with_either_holder(variant: ForwardingVariant) {
    Lab::require_ipvs();
    let mode = variant.name();
    let mut site = Site::build(variant, [BOTH_ROLES, BOTH_ROLES, &[Role::RealServer]], [1, 2]);
    site.claim_vips(1);
    site.set_document(Scheduler::Rr, [1, 1]);
    for (holder, standby) in [(1, 2), (2, 1), (1, 2)] {
        site.reconcile(standby, holder);
        site.reconcile(holder, holder);
        // Once more, now that both have confirmed.
        site.reconcile(standby, holder);
        site.reconcile(holder, holder);
        let answers = site.connect_repeatedly(6, Connections::Close).unwrap_or_else(|error| {
            panic!("{mode}, machine {holder} holds: {error}");
        });
        assert!(
            answers.windows(2).all(|pair| pair[0] != pair[1]),
            "{mode}, machine {holder} holds: {answers:?}"
        );
        // Fail over: release the VIPs, claim them on the standby, and clear the neighbours' cache entries.
        site.release_vips(holder);
        site.claim_vips(standby);
        for number in [0, holder] {
            for vip in [100, 200] {
                let std::net::IpAddr::V4(vip) = v4(vip) else { unreachable!("it is IPv4") };
                link::run_rtnetlink(
                    &site.node(number).namespace,
                    "forget a neighbour",
                    async |handle| link::flush_neighbour(&handle, vip.into()).await,
                );
            }
        }
    }
    site.tear_down();
}

const fn over_ipv4(mode: &'static str) -> ForwardingVariant {
    ForwardingVariant::new(mode, IpVersion::V4, IpVersion::V4)
}

#[test]
fn holder_and_standby_both_get_connections_in_ipip_mode() {
    assert_both_serve_with_either_holder(over_ipv4("ipip"));
}

#[test]
fn holder_and_standby_both_get_connections_in_nat_mode() {
    assert_both_serve_with_either_holder(over_ipv4("nat"));
}

#[test]
fn holder_and_standby_both_get_connections_in_dr_mode_with_arp_responder() {
    assert_both_serve_with_either_holder(over_ipv4("dr").with_responder());
}

#[test]
fn holder_and_standby_both_get_connections_in_ipip_mode_with_arp_responder() {
    assert_both_serve_with_either_holder(over_ipv4("ipip").with_responder());
}

#[test]
fn holder_and_standby_both_get_connections_in_nat_mode_with_arp_responder() {
    assert_both_serve_with_either_holder(over_ipv4("nat").with_responder());
}
