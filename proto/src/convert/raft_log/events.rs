//! Conversions for events and the leader's observations.

use lvsmesh_core::events::{Event, Fact, Kind, MonitoredComponent};
use lvsmesh_core::model::{NodeId, SetName};
use lvsmesh_core::state::{Events, NotificationProgress, ReportedState};

use super::error::DecodeError;
use crate::convert::stored::drain_event;
use crate::internal::v1::fact::Fact as Wire;
use crate::internal::v1::monitored_component::Component as WirePartner;
use crate::{internal::v1 as internal, v1};

/// Converts an event for the public API, including its human-readable `text`. Only an uncommitted event has no number.
impl From<&Event> for v1::Event {
    fn from(event: &Event) -> Self {
        Self {
            text: event.to_string(),
            reason: event.shown_text(&event.reason),
            target: event.shown_text(&event.target),
            uncommitted: event.number == 0,
            ..encode_without_text(event)
        }
    }
}

/// Encodes an event without `text`, which can be derived from the other fields.
fn encode_without_text(event: &Event) -> v1::Event {
    let event = event.clone();
    v1::Event {
        number: event.number,
        unix_ms: event.unix_ms,
        kind: event.kind.name().to_owned(),
        text: String::new(),
        node: event.node,
        from: event.from,
        pool: event.pool,
        real_server: event.real_server,
        reason: event.reason,
        service: event.service,
        author: event.author,
        message: event.message,
        target: event.target,
        uncommitted: false,
        failover_set: event.failover_set,
    }
}

fn decode_event(wire: v1::Event) -> Result<Event, DecodeError> {
    let v1::Event { number, unix_ms, node, from, pool, real_server, reason, service, .. } = wire;
    let kind = wire.kind;
    let kind = Kind::named(&kind).ok_or(DecodeError::Field {
        field: "event.kind",
        value: kind,
        expected: "a kind of event",
    })?;
    Ok(drain_event::complete(Event {
        number,
        unix_ms,
        kind,
        node,
        from,
        pool,
        real_server,
        service,
        reason,
        author: wire.author,
        message: wire.message,
        target: wire.target,
        failover_set: wire.failover_set,
    }))
}

impl From<&Fact> for internal::Fact {
    fn from(fact: &Fact) -> Self {
        let fact = match fact.clone() {
            Fact::Holds { node, why } => Wire::Holds(internal::Holds { node: node.0, why }),
            Fact::Yields { why } => Wire::Yields(why),
            Fact::Unheld { why } => Wire::Unheld(why),
            Fact::HoldsSet { set, node, why } => Wire::HoldsSet(internal::SetFact {
                set: set.as_str().to_owned(),
                node: node.0,
                why,
            }),
            Fact::SetUnheld { set, why } => {
                Wire::SetUnheld(internal::SetFact { set: set.as_str().to_owned(), node: 0, why })
            }
            Fact::TrialServed { group, by } => {
                Wire::TrialServed(internal::TrialServed { group, by })
            }
            Fact::Silent(node) => Wire::Silent(node.0),
            Fact::Answers(node) => Wire::Answers(node.0),
            Fact::Differs { node, what } => Wire::Differs(internal::Differs { node: node.0, what }),
            Fact::Fails { partner, why } => {
                Wire::Fails(internal::MonitoredComponent { why, ..(&partner).into() })
            }
            Fact::Works(partner) => Wire::Works((&partner).into()),
            Fact::Removed(partner) => Wire::Removed((&partner).into()),
            Fact::Agrees(node) => Wire::Agrees(node.0),
            Fact::Repaired { node, run, count, last } => {
                Wire::Repaired(internal::Repaired { node: node.0, run, count, last })
            }
            Fact::Ends { node, end_ms, what } => {
                Wire::Ends(internal::Ends { node: node.0, end_unix_ms: end_ms, what })
            }
            Fact::Regained { since_ms, span_ms } => {
                Wire::Regained(internal::Regained { since_unix_ms: since_ms, span_ms })
            }
            Fact::Sending { target, upto } => {
                Wire::Sending(internal::DeliveryProgress { target, upto, begun: 0 })
            }
            Fact::Sent { target, upto } => {
                Wire::Sent(internal::DeliveryProgress { target, upto, begun: 0 })
            }
        };
        Self { fact: Some(fact) }
    }
}

impl TryFrom<internal::Fact> for Fact {
    type Error = DecodeError;

    fn try_from(wire: internal::Fact) -> Result<Self, DecodeError> {
        Ok(match wire.fact.ok_or(DecodeError::Missing { field: "fact.fact" })? {
            Wire::Holds(internal::Holds { node, why }) => Self::Holds { node: NodeId(node), why },
            Wire::Yields(why) => Self::Yields { why },
            Wire::Unheld(why) => Self::Unheld { why },
            Wire::HoldsSet(internal::SetFact { set, node, why }) => {
                Self::HoldsSet { set: SetName::new(&set), node: NodeId(node), why }
            }
            Wire::SetUnheld(internal::SetFact { set, why, .. }) => {
                Self::SetUnheld { set: SetName::new(&set), why }
            }
            Wire::TrialServed(internal::TrialServed { group, by }) => {
                Self::TrialServed { group, by }
            }
            Wire::Silent(node) => Self::Silent(NodeId(node)),
            Wire::Answers(node) => Self::Answers(NodeId(node)),
            Wire::Differs(internal::Differs { node, what }) => {
                Self::Differs { node: NodeId(node), what }
            }
            Wire::Fails(wire) => Self::Fails { why: wire.why.clone(), partner: wire.try_into()? },
            Wire::Works(wire) => Self::Works(wire.try_into()?),
            Wire::Removed(wire) => Self::Removed(wire.try_into()?),
            Wire::Agrees(node) => Self::Agrees(NodeId(node)),
            Wire::Repaired(internal::Repaired { node, run, count, last }) => {
                Self::Repaired { node: NodeId(node), run, count, last }
            }
            Wire::Ends(internal::Ends { node, end_unix_ms, what }) => {
                Self::Ends { node: NodeId(node), end_ms: end_unix_ms, what }
            }
            Wire::Regained(internal::Regained { since_unix_ms, span_ms }) => {
                Self::Regained { since_ms: since_unix_ms, span_ms }
            }
            Wire::Sending(internal::DeliveryProgress { target, upto, .. }) => {
                Self::Sending { target, upto }
            }
            Wire::Sent(internal::DeliveryProgress { target, upto, .. }) => {
                Self::Sent { target, upto }
            }
        })
    }
}

impl From<&MonitoredComponent> for internal::MonitoredComponent {
    fn from(partner: &MonitoredComponent) -> Self {
        let component = match partner.clone() {
            MonitoredComponent::Source(pool) => WirePartner::Source(pool),
            MonitoredComponent::Registry(registry) => WirePartner::Registry(registry),
            MonitoredComponent::Target(name) => WirePartner::Target(name),
            MonitoredComponent::Replica(node) => WirePartner::Replica(node),
            MonitoredComponent::Tracked(node) => WirePartner::Tracked(node),
            MonitoredComponent::Path(service) => WirePartner::Path(service),
            MonitoredComponent::Addresses(group) => WirePartner::Addresses(group),
        };
        Self { component: Some(component), why: String::new() }
    }
}

impl TryFrom<internal::MonitoredComponent> for MonitoredComponent {
    type Error = DecodeError;

    fn try_from(wire: internal::MonitoredComponent) -> Result<Self, DecodeError> {
        Ok(match wire.component.ok_or(DecodeError::Missing { field: "component.component" })? {
            WirePartner::Source(pool) => Self::Source(pool),
            WirePartner::Registry(place) => Self::Registry(place),
            WirePartner::Target(name) => Self::Target(name),
            WirePartner::Replica(node) => Self::Replica(node),
            WirePartner::Tracked(node) => Self::Tracked(node),
            WirePartner::Path(service) => Self::Path(service),
            WirePartner::Addresses(group) => Self::Addresses(group),
        })
    }
}

/// Encodes the event log for a snapshot. Both results are empty if no event was ever recorded.
pub(super) fn to_snapshot(events: &Events) -> (Vec<v1::Event>, Option<internal::ReportedState>) {
    if *events == Events::default() {
        return (Vec::new(), None);
    }
    let reported = events.reported_state();
    let pool_names = |is_healthy| {
        let pool_names = reported.pools.iter().filter(move |(_, enough)| **enough == is_healthy);
        pool_names.map(|(name, _)| name.clone()).collect()
    };
    let repaired = reported.repaired.iter().map(|(node, &(run, count))| internal::Repaired {
        node: node.0,
        run,
        count,
        last: String::new(),
    });
    let ending = reported.ending.iter().map(|(node, &end_unix_ms)| internal::Ends {
        node: node.0,
        end_unix_ms,
        what: String::new(),
    });
    let sets = reported.set_holders.iter().map(|(set, holder)| internal::ReportedSet {
        set: set.as_str().to_owned(),
        holder: holder.clone(),
        unheld: reported.unheld_sets.contains(set),
    });
    let delivery_progress =
        reported.delivery_progress.iter().map(|(target, progress)| internal::DeliveryProgress {
            target: target.clone(),
            upto: progress.done,
            begun: progress.begun,
        });
    let reported = internal::ReportedState {
        last: reported.last,
        holder: reported.holder.clone(),
        unheld: reported.unheld,
        yields: reported.yields.as_ref().map(|(why, _)| why.clone()),
        yields_unix_ms: reported.yields.as_ref().map_or(0, |(_, at)| *at),
        silent: reported.silent.iter().map(|node| node.0).collect(),
        differing: reported.differing.iter().map(|node| node.0).collect(),
        repaired: repaired.collect(),
        ending: ending.collect(),
        without_quorum_unix_ms: reported.without_quorum,
        failing: reported.failing.iter().map(Into::into).collect(),
        sets: sets.collect(),
        pools_at_quorum: pool_names(true),
        pools_below_quorum: pool_names(false),
        delivery_progress: delivery_progress.collect(),
    };
    (events.all().map(encode_without_text).collect(), Some(reported))
}

pub(super) fn from_snapshot(
    events: Vec<v1::Event>,
    reported: Option<internal::ReportedState>,
) -> Result<Events, DecodeError> {
    let Some(reported) = reported else { return Ok(Events::default()) };
    let events: Vec<Event> = events.into_iter().map(decode_event).collect::<Result<_, _>>()?;
    let healthy_pools = reported.pools_at_quorum.into_iter().map(|name| (name, true));
    let unhealthy_pools = reported.pools_below_quorum.into_iter().map(|name| (name, false));
    let repaired = reported.repaired.iter().map(|it| (NodeId(it.node), (it.run, it.count)));
    let decode_progress = |it: internal::DeliveryProgress| {
        (it.target, NotificationProgress { done: it.upto, begun: it.begun })
    };
    let sets = reported.sets;
    let reported = ReportedState {
        last: reported.last,
        holder: reported.holder,
        unheld: reported.unheld,
        yields: reported.yields.map(|why| (why, reported.yields_unix_ms)),
        silent: reported.silent.into_iter().map(NodeId).collect(),
        differing: reported.differing.into_iter().map(NodeId).collect(),
        repaired: repaired.collect(),
        ending: reported.ending.iter().map(|it| (NodeId(it.node), it.end_unix_ms)).collect(),
        without_quorum: reported.without_quorum_unix_ms,
        delivery_progress: reported.delivery_progress.into_iter().map(decode_progress).collect(),
        failing: reported.failing.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
        unheld_sets: sets.iter().filter(|it| it.unheld).map(|it| SetName::new(&it.set)).collect(),
        set_holders: sets.into_iter().map(|it| (SetName::new(&it.set), it.holder)).collect(),
        pools: healthy_pools.chain(unhealthy_pools).collect(),
    };
    Ok(Events::restored(events, reported))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_events_and_holders_of_named_sets_round_trip() {
        let (db, dns) = (SetName::new("db"), SetName::new("dns"));
        for fact in [
            Fact::HoldsSet { set: db.clone(), node: NodeId(2), why: "drained".into() },
            Fact::SetUnheld { set: db.clone(), why: "no carrier".into() },
            Fact::TrialServed { group: "web".into(), by: "lvs-2".into() },
            Fact::Removed(MonitoredComponent::Source("web".into())),
        ] {
            assert_eq!(Fact::try_from(internal::Fact::from(&fact)).unwrap(), fact);
        }
        let reported = ReportedState {
            last: 1,
            set_holders: [(db.clone(), "lvs-1".to_owned()), (dns, "lvs-2".to_owned())].into(),
            unheld_sets: [db].into(),
            ..ReportedState::default()
        };
        let lost = Event { number: 1, failover_set: "db".into(), ..Event::new(Kind::VipsLost) };
        let events = Events::restored([lost], reported);
        let (log, reported) = to_snapshot(&events);
        assert_eq!(from_snapshot(log, reported).unwrap(), events);
    }
}
