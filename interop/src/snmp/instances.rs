//! `vrrpInstanceTable` and `vrrpAddressTable`: one instance for each VIP group that has a holder.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use lvsmesh_core::model::{Failback, Vip, VrrpVersion};
use lvsmesh_core::verdict::service_health::Level;
use lvsmesh_proto::internal::status::{DirectorState, TrackResult};
use lvsmesh_proto::v1;

use super::indexes::{GroupHistory, Numbering};
use super::table::Column;
use super::{Mib, Sample, Value};

/// A group is at fault once this many consecutive samples show no holder. Fewer may only show the gap of a failover.
const UNHELD_SAMPLES_FOR_FAULT: u32 = 3;

/// The MIB's `VrrpState`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Backup = 1,
    Master = 2,
    Fault = 3,
}

#[derive(Debug)]
pub(super) struct Instance {
    vip: Arc<Vip>,
    failback: Failback,
    state: State,
    initial_state: State,
    /// Never `Fault`, because some checks only compare it with `state`.
    wanted_state: State,
    effective_priority: i32,
    has_all_addresses: bool,
}

impl Instance {
    pub(super) const fn mark_stale(&mut self) {
        (self.state, self.has_all_addresses) = (State::Fault, false);
    }
}

#[rustfmt::skip]
pub(super) const INSTANCE_COLUMNS: &[Column<Instance>] = &[
    (2, |it| Some(Value::text(&it.vip.name))),                              // Name
    (3, |it| Some(Value::gauge(it.vip.vrrp.vrid))),                         // VirtualRouterId
    (4, |it| Some(Value::Integer(it.state as i32))),                        // State
    (5, |it| Some(Value::Integer(it.initial_state as i32))),                // InitialState
    (6, |it| Some(Value::Integer(it.wanted_state as i32))),                 // WantedState
    (7, |it| Some(Value::Integer(it.vip.vrrp.priority.into()))),            // BasePriority
    (8, |it| Some(Value::Integer(it.effective_priority))),                  // EffectivePriority
    (9, |it| Some(Value::truth(it.has_all_addresses))),                     // VipsStatus
    (10, |it| Some(Value::text(it.vip.advert_interface()))),                // PrimaryInterface
    (12, |it| Some(advert_interval(&it.vip))),                              // AdvertisementsInt
    (13, |it| Some(Value::truth(it.failback != Failback::Never))),          // Preempt
    (14, |it| Some(preempt_delay(it.failback))),                            // PreemptDelay
    (15, |it| Some(Value::Integer(it.vip.vrrp.auth.is_some().into()))),     // AuthType
    (30, |it| Some(Value::Integer(it.vip.vrrp.version.number().into()))),   // VrrpVersion
];

/// Returns the interval in the unit of the advert: seconds for version 2, and centiseconds for version 3.
fn advert_interval(vip: &Vip) -> Value {
    match vip.vrrp.version {
        VrrpVersion::V2 => Value::gauge(vip.vrrp.advert_interval.as_secs()),
        VrrpVersion::V3 => Value::gauge(vip.vrrp.advert_interval.as_millis() / 10),
    }
}

fn preempt_delay(failback: Failback) -> Value {
    match failback {
        Failback::Delayed(delay) => Value::gauge(delay.as_secs()),
        Failback::Never | Failback::Immediate => Value::Gauge(0),
    }
}

#[derive(Debug)]
pub(super) struct Address {
    vip: Arc<Vip>,
    address: IpAddr,
    is_set: bool,
}

impl Address {
    pub(super) const fn mark_stale(&mut self) {
        self.is_set = false;
    }

    fn prefix_length(&self) -> u8 {
        let full_length = if self.address.is_ipv6() { 128 } else { 32 };
        self.vip.prefixes.get(&self.address).copied().unwrap_or(full_length)
    }
}

#[rustfmt::skip]
pub(super) const ADDRESS_COLUMNS: &[Column<Address>] = &[
    (2, |it| Some(Value::address_type(it.address.is_ipv6()))),                  // Type
    (3, |it| Some(Value::address(it.address))),                                 // Value
    (5, |it| Some(Value::gauge(it.prefix_length()))),                           // Mask
    (8, |it| Some(Value::text(&it.vip.interface))),                             // IfName
    (9, |it| it.vip.label(it.address).map(Value::text)),                        // IfAlias
    (10, |it| Some(Value::truth(it.is_set))),                                   // Status
    (11, |it| Some(Value::truth(it.vip.advertised().contains(&it.address)))),   // Advertising
];

pub(super) fn add_rows(
    mib: &mut Mib,
    sample: &Sample<'_>,
    indexes: &mut Numbering<String, GroupHistory>,
) {
    let (node, failback) = (sample.node, sample.document.fleet.failback);
    let statuses: BTreeMap<&str, &v1::VipStatus> =
        sample.status.vips.iter().map(|it| (it.name.as_str(), it)).collect();
    indexes.begin_sample();
    for vip in sample.groups().filter(|vip| !vip.is_routed()) {
        let Some(status) = statuses.get(vip.name.as_str()) else { continue };
        let vip = Arc::new(vip.clone());
        let is_master = serves(node, status);
        let has_all_addresses = is_master && !has_reason(status, "address-unserved");
        let (index, history) = indexes.index_of(vip.name.clone());
        history.unheld_samples =
            if is_unheld(status) { history.unheld_samples.saturating_add(1) } else { 0 };
        let is_fault =
            history.unheld_samples >= UNHELD_SAMPLES_FOR_FAULT || has_fault(node, status);
        history.addresses.begin_sample();
        for address in vip.addresses.iter().copied() {
            let row = Address { vip: Arc::clone(&vip), address, is_set: has_all_addresses };
            mib.addresses.rows.insert(vec![index, history.addresses.index_of(address).0], row);
        }
        let master_if = |condition| if condition { State::Master } else { State::Backup };
        let is_preferred = vip.preference.first() == Some(&node.name);
        let is_claiming = status.holder == node.name && !status.unclaimed_reason.is_empty();
        let instance = Instance {
            failback,
            state: if is_fault { State::Fault } else { master_if(is_master) },
            initial_state: master_if(is_preferred && failback != Failback::Never),
            wanted_state: master_if(is_master || is_claiming),
            effective_priority: effective_priority(&vip, node),
            has_all_addresses,
            vip,
        };
        mib.instances.rows.insert(vec![index], instance);
    }
}

/// Whether the node's agent answers for the group. In a split, several nodes do.
fn serves(node: &v1::NodeStatus, group: &v1::VipStatus) -> bool {
    if group.holder == node.name {
        return !group.silent;
    }
    let is_holder = node.director_state() == Some(DirectorState::Holder);
    is_holder && !group.silent && group.also_on.contains(&node.name)
}

/// Whether there is no sign that a director or another VRRP router has the group.
fn is_unheld(group: &v1::VipStatus) -> bool {
    // A standby takes a named set over as soon as the adverts of its unreachable holder stop.
    let follows_adverts = !group.failover_set.is_empty() && has_reason(group, "holder-unknown");
    group.holder.is_empty() && group.external_priority == 0 && !group.advertised && !follows_adverts
}

fn has_reason(group: &v1::VipStatus, kind: &str) -> bool {
    group.reasons.iter().any(|reason| reason.kind == kind)
}

/// Whether the node cannot serve the group, or keeps it only because no other director is better.
fn has_fault(node: &v1::NodeStatus, group: &v1::VipStatus) -> bool {
    // The fleet does not take over a group on trial.
    if group.trial.is_some() {
        return true;
    }
    if group.holder == node.name {
        return group.level() == Some(Level::Down)
            || group.disconnected
            || has_reason(group, "tracked-item-fails");
    }
    match node.director_state() {
        Some(DirectorState::Standby | DirectorState::Drained) => false,
        // The node holds another failover set. The status does not say to which set an item applies.
        Some(DirectorState::Holder) => node
            .tracked
            .iter()
            .any(|it| it.weight == 0 && it.outcome() == Some(TrackResult::Failing)),
        Some(DirectorState::NotReady | DirectorState::Unreachable) | None => true,
    }
}

/// Applies keepalived's rule: a positive weight counts while its item passes, and a negative one while it fails.
fn effective_priority(vip: &Vip, node: &v1::NodeStatus) -> i32 {
    let counts = |item: &&v1::TrackedItem| {
        let result = if item.weight > 0 { TrackResult::Passing } else { TrackResult::Failing };
        item.outcome() == Some(result)
    };
    let weights = node.tracked.iter().filter(counts).map(|item| item.weight);
    weights.fold(vip.vrrp.priority.into(), i32::saturating_add).clamp(1, 254)
}
