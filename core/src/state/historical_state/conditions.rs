//! Finds the faults and drains that lasted at a past time, by pairing the events that begin and end them.

use std::collections::{BTreeMap, BTreeSet};

use crate::events::{Event, Kind};

/// The kinds of events that begin a condition, and those that end it. A subject has one condition of each row at most.
const CONDITIONS: [(&[Kind], &[Kind]); 13] = [
    (
        &[Kind::RealServerDown, Kind::RealServerSuspect],
        &[Kind::RealServerUp, Kind::RealServerCleared],
    ),
    (&[Kind::Drained], &[Kind::Undrained]),
    (&[Kind::PoolShort], &[Kind::PoolBack]),
    (&[Kind::NodeLost], &[Kind::NodeBack]),
    (&[Kind::DirectorDrained], &[Kind::DirectorUndrained]),
    (&[Kind::TrackingFailed], &[Kind::TrackingRecovered]),
    (&[Kind::DirectorsDisagree], &[Kind::DirectorsAgree]),
    (&[Kind::StateDiverged], &[Kind::StateRepaired]),
    (&[Kind::SourceFailed], &[Kind::SourceBack]),
    (&[Kind::PublishingFailed], &[Kind::PublishingBack]),
    (&[Kind::NotificationFailed], &[Kind::NotificationBack]),
    (&[Kind::PathFailed], &[Kind::PathRecovered]),
    (&[Kind::AddressConflict], &[Kind::AddressConflictEnded]),
];

/// A row of [`CONDITIONS`], and the names of what it applies to.
type Subject<'a> = (usize, [&'a str; 5]);

/// Returns the event's subject, and whether it begins a condition.
fn classify(event: &Event) -> Option<(Subject<'_>, bool)> {
    let Event { kind, node, pool, real_server, service, target, .. } = event;
    let row =
        CONDITIONS.iter().position(|(begin, end)| begin.contains(kind) || end.contains(kind))?;
    let names = [node, pool, real_server, service, target].map(String::as_str);
    Some(((row, names), CONDITIONS[row].0.contains(kind)))
}

/// Returns the events that began the conditions at the time between `before` and `after`. `ongoing` has today's.
///
/// A condition also ends without an event, such as when its real server is removed. If it has, `had_not_ended` decides.
pub(super) fn lasting<'a>(
    before: &[&'a Event],
    after: &[&Event],
    ongoing: &[Event],
    had_not_ended: impl Fn(&Event) -> bool,
) -> Vec<&'a Event> {
    let mut begun = BTreeMap::new();
    for &event in before {
        match classify(event) {
            Some((subject, true)) => begun.insert(subject, event),
            Some((subject, false)) => begun.remove(&subject),
            None => None,
        };
    }
    let next_begins: BTreeMap<_, _> = after.iter().rev().filter_map(|it| classify(it)).collect();
    let ongoing: BTreeSet<_> = ongoing.iter().filter_map(|it| Some(classify(it)?.0)).collect();
    begun.retain(|subject, event| {
        let is_continuous =
            next_begins.get(subject).map_or_else(|| ongoing.contains(subject), |begins| !begins);
        is_continuous || had_not_ended(event)
    });
    begun.into_values().collect()
}
