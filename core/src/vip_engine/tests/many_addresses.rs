//! Claims of thousands of addresses, which take many steps.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};

use super::super::many_addresses::LONG_FENCED_LIFETIME;
use super::super::pacing::{MAX_ADDRESSES_PER_STEP, MAX_PACKETS_PER_STEP};
use super::*;

fn groups(addresses: impl Iterator<Item = IpAddr>) -> Vec<Vip> {
    let group = |(addresses, vrid): (&[IpAddr], u8)| Vip {
        attach: Attach::Address,
        excluded: addresses.len().saturating_sub(20),
        ..Vip::new(&format!("g{vrid}"), "eth0", vrid, addresses.to_vec())
    };
    Vec::from_iter(addresses).chunks(220).zip(1..).map(group).collect()
}

fn ipv4_groups(count: u32) -> Vec<Vip> {
    groups((0..count).map(|index| Ipv4Addr::from_bits(0x0a01_0000 + index).into()))
}

fn ipv6_groups(count: u16) -> Vec<Vip> {
    groups((0..count).map(|index| Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 1, index).into()))
}

/// A director whose kernel manages only some of each step's effects.
struct SlowDirector {
    director: Director,
    /// The number of additions, and of announcements, that fit into a step.
    capacity: usize,
    added: BTreeSet<IpAddr>,
    announcements: BTreeMap<IpAddr, usize>,
}

impl SlowDirector {
    fn new(policy: Policy, vips: Vec<Vip>, capacity: usize) -> Self {
        let mut director = Director::without_groups(policy);
        vips.into_iter().enumerate().for_each(|(id, vip)| director.set_group(GroupId(id), vip));
        Self { director, capacity, added: BTreeSet::new(), announcements: BTreeMap::new() }
    }

    /// Performs the last step's effects, checks what is reported, and runs the next step. A step takes a millisecond.
    fn iterate(&mut self) {
        let mut withheld = Vec::new();
        let mut address_count = 0;
        let mut packet_count = 0;
        for effect in std::mem::take(&mut self.director.effects) {
            let Effect::Group(id, effect) = effect else { continue };
            if let GroupEffect::AddAddress(address) | GroupEffect::RenewAddress(address) = effect {
                address_count += 1;
                if address_count <= self.capacity || self.added.contains(&address) {
                    self.added.insert(address);
                } else {
                    withheld.push((id, effect));
                }
            } else if let GroupEffect::Announce(address) = effect {
                packet_count += 1;
                if packet_count > self.capacity
                    || withheld.contains(&(id, GroupEffect::AddAddress(address)))
                {
                    withheld.push((id, effect));
                } else {
                    assert!(
                        self.added.contains(&address),
                        "{address} is announced before it is added"
                    );
                    *self.announcements.entry(address).or_default() += 1;
                }
            }
        }
        assert!(address_count <= MAX_ADDRESSES_PER_STEP, "{address_count} addresses in one step");
        assert!(packet_count <= MAX_PACKETS_PER_STEP, "{packet_count} announcements in one step");
        for group in self.director.engine.groups().filter(|it| it.is_fully_claimed()) {
            let last = group.vip().addresses.last().unwrap();
            assert!(
                self.added.contains(last),
                "{} counts as claimed without {last}",
                group.vip().name
            );
        }
        self.director.step(Input::Withheld(withheld));
        self.director.pause(1);
        self.director.now = self.director.now.max(self.director.engine.deadline());
        self.director.step(Input::Timer { polled_at: self.director.now });
    }

    /// Runs until every group is fully claimed, and then for the six seconds in which announcements are repeated.
    fn claim_all(&mut self, address_count: usize) {
        let is_done = |it: &Self| it.director.engine.groups().all(Group::is_fully_claimed);
        for _ in 0..10_000 {
            if is_done(self) {
                break;
            }
            self.iterate();
        }
        assert!(is_done(self));
        assert_eq!(self.added.len(), address_count);
        let end = self.director.now.after(Duration::from_secs(6));
        while self.director.now < end {
            self.iterate();
        }
        assert_eq!(self.announcements.len(), address_count);
        assert!(self.announcements.values().all(|count| *count >= 4), "announcements are repeated");
    }
}

#[test]
fn claim_of_4000_addresses_takes_bounded_steps_and_keeps_the_lease() {
    for (count, capacity) in [(4_000, usize::MAX), (1_000, 30)] {
        let mut slow = SlowDirector::new(Policy::Strict, ipv4_groups(count), capacity);
        slow.director.elect();
        slow.claim_all(usize::try_from(count).unwrap());
        assert!(slow.director.engine.has_lease());
    }
}

#[test]
fn takeover_without_a_lease_continues_where_a_step_was_cut_short() {
    let mut slow = SlowDirector::new(Policy::Vrrp, ipv4_groups(500), 7);
    slow.director.is_peer_up = false;
    slow.claim_all(500);
    assert_eq!(slow.director.state(), GroupState::HoldingWithoutLease);
}

#[test]
fn group_stays_fully_claimed_while_its_addresses_are_added_again() {
    let mut director = Director::holder(Policy::Strict, ipv4_groups(220).remove(0));
    director.send(Input::AddressRemoved);
    let withheld = director.take_effects().into_iter().map(|effect| (ID, effect)).collect();
    director.step(Input::Withheld(withheld));
    assert!(director.group().is_fully_claimed(), "its routes would be removed");
    director.run(1);
    let additions =
        director.take_effects().into_iter().filter(|it| matches!(it, GroupEffect::AddAddress(_)));
    assert_eq!(additions.count(), 220);
}

#[test]
fn large_advertised_group_probes_20_addresses_and_leaves_all_to_a_host_that_has_those() {
    let vip = Vip { excluded: 0, ..ipv4_groups(220).remove(0) };
    let mut director = Director::standby(Policy::Strict, vip.clone());
    director.elect();
    let mut probed = BTreeSet::new();
    for _ in 0..2000 {
        for effect in director.take_effects() {
            if let GroupEffect::Probe(address) = effect {
                probed.insert(address);
                director.receive_claim(address);
            }
        }
        director.run(1);
    }
    assert_eq!(Vec::from_iter(probed), vip.addresses[..20]);
    assert!(!director.group().is_claimed());
}

#[test]
fn lifetime_of_addresses_grows_with_their_number() {
    let seconds = |count: u16| {
        fenced_lifetime(ipv6_groups(count / 2).iter().chain(&ipv4_groups((count / 2).into())))
            .as_secs()
    };
    assert_eq!([2, 520, 1_024, 4_000].map(seconds), [10, 10, 40, 300]);
}

#[test]
fn starting_agent_deals_with_addresses_that_have_the_long_lifetime() {
    let found =
        |address, is_marked| HostAddress { address, lifetime: Duration::from_secs(250), is_marked };
    let found = [found(ip(7), true), found(ip(8), false), found(VIP, false)];
    let mut previous = PreviousRun::new(Mono(0), false);
    assert_eq!(previous.cleanup(&found, &[VIP]), Cleanup { remove: vec![ip(7)], wait_for: None });
    previous.expect_lifetime(LONG_FENCED_LIFETIME);
    assert_eq!(
        previous.cleanup(&found, &[VIP]),
        Cleanup { remove: vec![ip(7)], wait_for: Some(VIP) }
    );
    assert!(previous.may_have_left_vips(Mono(0).after(LONG_FENCED_LIFETIME)));
}

#[test]
fn warning_begins_past_the_limits_with_and_without_the_egress_filter() {
    let warns = |count, fault| {
        slow_release_warning(&Vec::from_iter(&ipv4_groups(count)), "lvs-1", fault).is_some()
    };
    assert_eq!([256, 257].map(|count| warns(count, Some("`beat.gate` is false"))), [false, true]);
    // The 19 VRIDs take an entry each.
    assert_eq!([4_077, 4_078].map(|count| warns(count, None)), [false, true]);
}
