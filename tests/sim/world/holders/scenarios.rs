//! Scripted faults of kernels, other hosts and named failover sets. The seed chooses the groups and the timing.

use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::failover::Loss;
use lvsmesh_core::model::{Attach, Coexist, Vip};
use lvsmesh_core::vip_engine::GroupId;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;

use super::SECOND;
use crate::faults::{Fault, random_kill};
use crate::site::{Accident, DiskFault, Site};
use crate::world::groups::possible_addresses;
use crate::world::hosts::{HOST_MAC, Host};
use crate::world::sets::NamedSets;
use crate::world::slow_kernel::SlowKernel;
use crate::world::{Violation, World};

type Outcome = Result<(), Violation>;

/// The first group of the named set that prefers the second director, and the group of the other set.
const WIDE: usize = 2;
const NARROW: usize = 4;

fn site(directors: usize, voters: usize, policy: Policy) -> Site {
    Site { directors, voters, policy, accidents: [].into() }
}

fn pair() -> Site {
    site(2, 2, Policy::Vrrp)
}

fn pair_with_witness() -> Site {
    site(2, 3, Policy::Strict)
}

impl World {
    fn either_site(&mut self) -> Site {
        if self.rng.chance_permille(500) { pair() } else { pair_with_witness() }
    }

    fn expect_takeover(&mut self, node: usize, group: usize) -> Outcome {
        self.expect_within(self.failover_timeout(), "the standby serves", |it| {
            it.sole_holder(group) == Some(node)
        })
    }

    fn expect_holder_stays(&mut self, node: usize, group: usize, seconds: u64) -> Outcome {
        self.expect_for(seconds * SECOND, "the holder serves alone", |it| {
            it.sole_holder(group) == Some(node)
        })
    }

    /// Leaves only ARP between the directors of a pair, so that nothing else keeps the standby from claiming.
    fn leave_only_arp(&mut self, holder: usize) -> Outcome {
        self.segments.expects_one_holder = true;
        self.set_accidents(&[
            Accident::Isolated { node: holder },
            Accident::AdvertsBlocked { node: 0 },
            Accident::AdvertsBlocked { node: 1 },
        ])?;
        self.pass(8 * SECOND)
    }

    fn start_named_sets(&mut self, site: &Site, edit: fn(&mut Vip)) -> Outcome {
        self.named_sets = Some(NamedSets::default());
        self.start_and_settle(site, edit)?;
        self.expect_within(
            20 * SECOND,
            "each set is on its preferred director",
            Self::are_named_sets_on_preferred_directors,
        )
    }
}

pub(crate) fn cold_start_elects_a_leader_within_a_failover(world: &mut World) -> Outcome {
    world.start(&site(2, 2, Policy::Sticky), |_| {})?;
    world.wait_until_all_served()?;
    world.set_accidents(&[Accident::Off { node: 0 }, Accident::Off { node: 1 }])?;
    world.set_accidents(&[])?;
    world.wait_until_all_served()
}

pub(crate) fn killed_container_leaves_no_second_answer(world: &mut World) -> Outcome {
    let node = world.start_and_settle(&pair_with_witness(), |vip| vip.attach = Attach::Address)?;
    let kill = Fault::Kill { node, kills_guard: true, loses_run_directory: true };
    for _ in 0..2 {
        world.begin_fault(kill)?;
        world.pass(SECOND)?;
        world.end_fault(kill)?;
        world.pass(SECOND)?;
    }
    world.wait_until_all_served()?;
    world.pass(13 * SECOND)?;
    world.set_accidents(&[Accident::Off { node: 1 - node }])?;
    world.expect_takeover(node, 0)
}

pub(crate) fn survivor_keeps_its_address_despite_a_stranger(world: &mut World) -> Outcome {
    let holder = world.start_and_settle(&pair(), |_| {})?;
    world.set_accidents(&[Accident::Off { node: 1 - holder }])?;
    world.pass(world.failover_timeout())?;
    for host in [Host::Sends, Host::Announces, Host::Answers] {
        world.set_host(Some(host));
        world.expect_holder_stays(holder, 0, 22)?;
    }
    Ok(())
}

/// After a restart, the survivor knows no MAC address. A host that answers no probe is still no master.
pub(crate) fn host_that_only_sends_blocks_no_first_claim(world: &mut World) -> Outcome {
    let node = world.start_and_settle(&pair(), |_| {})?;
    world.set_host(Some(Host::Sends));
    world.set_accidents(&[Accident::Off { node: 0 }, Accident::Off { node: 1 }])?;
    world.set_accidents(&[Accident::Off { node: 1 - node }])?;
    world.expect_takeover(node, 0)?;
    world.expect_holder_stays(node, 0, 15)
}

pub(crate) fn stranger_causes_a_warning_and_blocks_no_takeover(world: &mut World) -> Outcome {
    let site = world.either_site();
    let holder = world.start_and_settle(&site, |_| {})?;
    let warns = |world: &World, node: usize| {
        world
            .engine(node)
            .group(GroupId(0))
            .unwrap()
            .strangers(world.local_time(node))
            .any(|(mac, _)| mac == HOST_MAC)
    };
    world.set_host(Some(Host::Answers));
    world.expect_within(11 * SECOND, "the holder warns", |it| warns(it, holder))?;
    world.expect_for(25 * SECOND, "the holder warns", |it| warns(it, holder))?;
    world.set_host(None);
    world.expect_within(14 * SECOND, "the warning ends", |it| !warns(it, 0) && !warns(it, 1))?;

    world.set_host(Some(Host::Answers));
    world.set_accidents(&[Accident::Off { node: holder }])?;
    world.expect_takeover(1 - holder, 0)
}

pub(crate) fn rolling_restart_beside_a_stranger_ends_with_a_holder(world: &mut World) -> Outcome {
    let policy = [Policy::Vrrp, Policy::Strict][world.rng.index(2)];
    // The probes take long enough for `can-stop` to matter.
    let holder = world.start_and_settle(&site(2, 3, policy), |vip| {
        vip.addresses = possible_addresses(vip.name.parse().unwrap()).into();
        (vip.excluded, vip.garp.interval) = (1, Duration::from_millis(300));
    })?;
    world.set_host(Some(Host::Answers));
    world.pass(8 * SECOND)?;
    let kill = Fault::Kill { node: 1 - holder, kills_guard: false, loses_run_directory: false };
    world.begin_fault(kill)?;
    world.end_fault(kill)?;
    let may_stop =
        |it: &World| it.status_view(holder).outage(it.machines[holder].id, Loss::Stop).is_none();
    world.expect_within(SECOND, "`can-stop` waits", |it| !may_stop(it))?;
    world.expect_within(3 * SECOND, "`can-stop` approves", may_stop)?;
    world.set_accidents(&[Accident::Off { node: holder }])?;
    world.expect_takeover(1 - holder, 0)
}

pub(crate) fn first_claim_yields_to_any_host_that_answers(world: &mut World) -> Outcome {
    let site = world.either_site();
    world.start(&site, |_| {})?;
    world.set_host(Some(Host::Answers));
    world.expect_for(20 * SECOND, "no director answers", |it| {
        !it.claims_group(0, 0) && !it.claims_group(1, 0)
    })?;
    world.set_host(None);
    world.wait_until_all_served()
}

pub(crate) fn hung_holder_is_no_stranger(world: &mut World) -> Outcome {
    world.machines.iter_mut().for_each(|machine| machine.kernel.has_egress_filter = false);
    let node = world.start_and_settle(&pair(), |vip| vip.attach = Attach::Address)?;
    world.segments.expects_one_holder = true;
    world.begin_fault(Fault::Pause { node })?;
    world.pass(3 * SECOND)?;
    world.expect_takeover(1 - node, 0)
}

pub(crate) fn removed_holder_is_no_stranger(world: &mut World) -> Outcome {
    let holder = world.start_and_settle(&pair(), |_| {})?;
    world.leave_only_arp(holder)?;
    world.send_directors(1 - holder, 1 - holder..2 - holder);
    world.expect_holder_stays(holder, 0, 15)
}

pub(crate) fn virtual_mac_is_no_stranger(world: &mut World) -> Outcome {
    let holder = world.start_and_settle(&pair(), |vip| vip.vrrp.virtual_mac = true)?;
    world.leave_only_arp(holder)
}

pub(crate) fn arp_proxy_is_no_stranger(world: &mut World) -> Outcome {
    world.segments.arp_proxy = Some([2, 0, 0, 0, 7, 7]);
    let holder = world.start_and_settle(&pair(), |_| {})?;
    world.leave_only_arp(holder)
}

pub(crate) fn holder_with_a_changed_mac_is_no_stranger(world: &mut World) -> Outcome {
    let holder = world.start_and_settle(&pair(), |_| {})?;
    world.machines[holder].kernel.mac[4] = 1;
    world.pass(SECOND)?;
    world.leave_only_arp(holder)?;
    world.machines[holder].kernel.mac[4] = 2;
    world.expect_holder_stays(holder, 0, 15)
}

pub(crate) fn frozen_keepalived_is_no_stranger(world: &mut World) -> Outcome {
    let holder = world.start_and_settle(&pair(), |_| {})?;
    let is_left_to_it = |world: &World| !world.claims_group(0, 0) && !world.claims_group(1, 0);
    world.set_host(Some(Host::Master { priority: 250, obeys: true }));
    world.pass(3 * SECOND)?;
    world.set_host(Some(Host::Answers));
    world.expect_for(15 * SECOND, "the fleet yields", is_left_to_it)?;
    world.set_host(None);
    world.wait_until_all_served()?;
    world.pass(6 * SECOND)?;

    // This time none of its adverts has arrived.
    world.set_host(Some(Host::Answers));
    world.set_accidents(&[Accident::Off { node: holder }])?;
    world.expect_for(15 * SECOND, "the standby waits", is_left_to_it)
}

pub(crate) fn address_on_the_standby_costs_only_that_address(world: &mut World) -> Outcome {
    let site = world.either_site();
    let holder = world.start_and_settle(&site, |vip| {
        (vip.addresses, vip.excluded) =
            (possible_addresses(vip.name.parse().unwrap())[..2].into(), 0);
    })?;
    let (standby, forgotten) = (1 - holder, possible_addresses(0)[1]);
    world.machines[standby].kernel.permanent_addresses.insert(forgotten);
    world.install_groups(standby);
    world.expect_holder_stays(holder, 0, 12)?;
    world.set_accidents(&[Accident::Off { node: holder }])?;
    world.expect_within(world.failover_timeout(), "the other address is served", |it| {
        it.claims_group(standby, 0)
    })?;
    world.expect_for(2 * SECOND, "the agent leaves that address alone", |it| {
        !it.answers_for(standby, 0, forgotten)
    })?;
    world.machines[standby].kernel.permanent_addresses.clear();
    world.install_groups(standby);
    world.expect_takeover(standby, 0)
}

pub(crate) fn abandoned_contest_is_retried(world: &mut World) -> Outcome {
    let site = world.either_site();
    world.start(&site, |vip| vip.vrrp.coexist = Coexist::Contest)?;
    world.set_host(Some(Host::Master { priority: 100, obeys: false }));
    world.expect_for(20 * SECOND, "no director answers", |it| {
        !it.claims_group(0, 0) && !it.claims_group(1, 0)
    })?;
    world.set_host(Some(Host::Master { priority: 100, obeys: true }));
    world.expect_within(15 * SECOND, "the fleet serves", |it| it.sole_holder(0).is_some())
}

pub(crate) fn named_set_starts_on_its_preferred_director(world: &mut World) -> Outcome {
    world.named_sets = Some(NamedSets::default());
    world.start(&pair(), |_| {})?;
    world.expect_for(6 * SECOND, "no standby claims", |it| {
        !it.claims_group(0, WIDE) && !it.claims_group(1, NARROW)
    })?;
    world.expect_for(SECOND, "both sets are served", World::are_named_sets_on_preferred_directors)
}

pub(crate) fn named_set_leaves_a_holder_with_a_stale_log(world: &mut World) -> Outcome {
    world.start_named_sets(&site(3, 3, Policy::Strict), |_| {})?;
    world.set_accidents(&[Accident::Disk { node: 1, fault: DiskFault::Full }])?;
    world.expect_within(20 * SECOND + world.failover_timeout(), "the set moves", |it| {
        it.sole_holder(WIDE) == Some(2)
    })?;
    world.expect_holder_stays(2, WIDE, 10)
}

pub(crate) fn named_set_survives_a_dead_arbiter_while_a_majority_reports(
    world: &mut World,
) -> Outcome {
    world.start_named_sets(&pair(), |vip| vip.arbiters = vec![[10, 1, 9, 1].into()])?;
    let arbiter_down = Accident::GatewayDown { network: 0 };
    world.set_accidents(&[arbiter_down])?;
    world.expect_holder_stays(1, WIDE, 15)?;
    world.begin_fault(Fault::Pause { node: 1 })?;
    world.pass(3 * SECOND / 2)?;
    world.end_fault(Fault::Pause { node: 1 })?;
    world.pass(world.failover_timeout())?;
    world.expect_within(SECOND, "the set is served after a pause", |it| {
        it.sole_holder(WIDE).is_some()
    })?;

    world.set_accidents(&[arbiter_down, Accident::Isolated { node: 1 }])?;
    world.expect_within(5 * SECOND, "the holder releases", |it| {
        !it.claims_group(0, WIDE) && !it.claims_group(1, WIDE)
    })
}

pub(crate) fn failback_waits_until_the_target_reaches_the_network(world: &mut World) -> Outcome {
    world.segments.has_gateway = false;
    world.start_named_sets(&pair(), |_| {})?;
    world.set_accidents(&[Accident::Off { node: 1 }])?;
    world.expect_takeover(0, WIDE)?;
    world.expect_takeover(0, WIDE + 1)?;
    world.set_accidents(&[Accident::CutOff { node: 1, network: 1 }])?;
    world.expect_holder_stays(0, WIDE + 1, 20)?;
    world.set_accidents(&[])?;
    world.expect_takeover(1, WIDE + 1)
}

pub(crate) fn healed_split_ends_without_adverts(world: &mut World) -> Outcome {
    world.start_named_sets(&pair(), |_| {})?;
    let blocked = [0, 1].map(|node| Accident::AdvertsBlocked { node });
    let cut = [Accident::Isolated { node: 0 }, Accident::CutOff { node: 0, network: 0 }];
    world.set_accidents(&[blocked, cut].concat())?;
    world.expect_takeover(1, NARROW)?;
    world.pass(7 * SECOND)?;
    world.set_accidents(&blocked)?;
    world.expect_within(4 * SECOND, "one holder remains", |it| it.sole_holder(NARROW).is_some())
}

pub(crate) fn named_set_with_priority_two_stays(world: &mut World) -> Outcome {
    world.start_named_sets(&pair(), |vip| vip.vrrp.priority = 2)?;
    world.expect_for(30 * SECOND, "both sets stay", World::are_named_sets_on_preferred_directors)
}

/// A planned move of 300 addresses meets a fault while the old holder still removes them, and the new one adds them.
pub(crate) fn large_claim_or_release_that_is_cut_short_leaves_one_holder(
    world: &mut World,
) -> Outcome {
    world.segments.slow_kernel = Some(SlowKernel::default());
    world.start_and_settle(&pair_with_witness(), |vip| {
        let network = vip.name.parse().unwrap();
        vip.attach = Attach::Address;
        vip.addresses.truncate(1);
        vip.addresses.extend((1..150).map(|last| IpAddr::from([10, 2, network, last])));
        vip.excluded = 149;
    })?;
    for _ in 0..4 {
        let holder = world.sole_holder(0).ok_or(Violation::new("the holder has released"))?;
        let successor = 1 - holder;
        world.begin_fault(Fault::Move { node: holder, successor })?;
        world.expect_within(world.failover_timeout(), "both have some of the addresses", |it| {
            [holder, successor]
                .iter()
                .all(|node| (1..300).contains(&it.machines[*node].kernel.addresses.len()))
        })?;
        let node = world.rng.index(2);
        let fault = match world.rng.index(4) {
            0 => random_kill(node, &mut world.rng),
            1 => Fault::Pause { node },
            2 => Fault::Cut { from: 1 << node, to: u8::MAX, lease: true, raft: true },
            _ => Fault::Move { node: successor, successor: holder },
        };
        world.begin_fault(fault)?;
        let duration = world.rng.in_range(0..2 * world.promise());
        world.pass(duration)?;
        world.end_fault(fault)?;
        // The addresses of a killed agent may have to expire first.
        world.pass(13 * SECOND)?;
        world.wait_until_all_served()?;
    }
    Ok(())
}

pub(crate) fn wrong_password_without_the_address_moves_nothing(world: &mut World) -> Outcome {
    let site = world.either_site();
    let holder = world.start_and_settle(&site, |_| {})?;
    world.set_host(Some(Host::WrongPassword { has_address: false }));
    world.expect_holder_stays(holder, 0, 15)?;
    world.set_accidents(&[Accident::Off { node: holder }])?;
    world.expect_takeover(1 - holder, 0)?;
    world.expect_holder_stays(1 - holder, 0, 15)
}

pub(crate) fn wrong_password_with_the_address_takes_it(world: &mut World) -> Outcome {
    let site = world.either_site();
    let holder = world.start_and_settle(&site, |_| {})?;
    let is_left_to_host = |world: &World| !world.claims_group(0, 0) && !world.claims_group(1, 0);
    world.set_host(Some(Host::WrongPassword { has_address: true }));
    world.expect_within(SECOND, "the holder yields", is_left_to_host)?;
    world.expect_for(15 * SECOND, "no director answers", is_left_to_host)?;
    world.set_accidents(&[Accident::Off { node: holder }])?;
    world.expect_for(15 * SECOND, "the standby yields too", is_left_to_host)?;
    world.set_host(Some(Host::WrongPassword { has_address: false }));
    world.pass(5 * SECOND)?;
    world.expect_takeover(1 - holder, 0)
}
