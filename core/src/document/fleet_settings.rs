//! The `fleet` key: fleet-wide settings.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::grammar::{
    At, Difference, Faults, Findings, Keywords, Map, Value, duration, write_duration, write_list,
};
use super::{ipvs, notifications, service_registration};
use crate::document::grammar::scalars::enum_fields;
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{Key, Kind, literal};
use crate::model::{Failback, Fleet, NoQuorum, Notifications, text};

settings! {
    FLEET, SETTINGS: Fleet { failback, ipvs, notifications, publish }
    Key::new("name", Kind::Name, "The name given to `lvs-agent init`").required() => name;
    Key::new("no_quorum", Kind::Word(&NoQuorum::KEYWORDS), "What happens to the VIPs when quorum is lost")
        .defaults_to(literal!("strict"))
        .in_files("`adaptive`; a stored `strict` stays below cluster version 12") => no_quorum;
    Key::new("failback", Kind::Word(&FAILBACK), "Whether the VIPs move back to a preferred director")
        .defaults_to(literal!("never"));
    Key::new("ipvs", Kind::Map(&ipvs::IPVS), "IPVS settings for all directors");
    Key::new("failback_delay", Kind::Duration(&FAILBACK_DELAY),
        "With `failback: delayed`: how long the preferred director must stay eligible before the VIPs move back")
        .defaults_to(literal!("60s"));
    Key::new("notifications", Kind::Map(&notifications::NOTIFICATIONS), "Mail and webhook notifications of events");
    Key::new("publish", Kind::List(&Kind::Map(&service_registration::PUBLICATION)),
        "Up to 16 registries in which services are published").up_to(16);
}

enum_fields!(NoQuorum);

pub(crate) const FAILBACK: Keywords<&'static str> =
    Keywords { noun: "failback policy", all: &Failback::WORDS, name: std::convert::identity };

/// Valid times for which a preferred director must stay eligible before `failback: delayed` moves the VIPs to it.
/// Eligibility is checked twice a second.
pub(super) const FAILBACK_DELAY: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_hours(24);

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> Fleet {
    let mut map = Map::open(at, &FLEET, faults);
    let bound_fields = SETTINGS.read(&mut map);
    Fleet {
        failback: read_failback(&mut map),
        ipvs: map.optional("ipvs", ipvs::read).unwrap_or_default(),
        notifications: map.optional("notifications", notifications::read).unwrap_or_default(),
        publish: map.list("publish", service_registration::read),
        ..bound_fields
    }
}

fn read_failback(map: &mut Map<'_, '_>) -> Failback {
    let keyword = map.optional_keyword("failback", &FAILBACK);
    let delay = map.optional("failback_delay", duration);
    let [_, delayed, immediate] = Failback::WORDS;
    if keyword == Some(delayed) {
        return Failback::Delayed(delay.unwrap_or(Failback::DELAY));
    }
    // Skip this fault if `failback` is unparsable, because it may be a misspelling of `delayed`.
    if map.contains_key("failback_delay") && (keyword.is_some() || !map.contains_key("failback")) {
        let hint = "set `failback: delayed`, or remove it";
        map.reject_key("failback_delay", "only valid with `failback: delayed`", hint);
    }
    if keyword == Some(immediate) { Failback::Immediate } else { Failback::Never }
}

pub(super) fn write(fleet: &Fleet) -> Value {
    SETTINGS.write(
        fleet,
        [
            Some(fleet.failback.name().into()),
            Some(ipvs::write(&fleet.ipvs)),
            fleet.failback.delay().map(write_duration),
            (fleet.notifications != Notifications::default())
                .then(|| notifications::write(&fleet.notifications)),
            (!fleet.publish.is_empty())
                .then(|| write_list(&fleet.publish, service_registration::write)),
        ],
    )
}

pub(super) fn validate(fleet: &Fleet, findings: &mut Findings) {
    findings.validate_name("fleet.name", &fleet.name);
    if let Some(delay) = fleet.failback.delay() {
        findings.validate_duration("fleet.failback_delay", delay, &FAILBACK_DELAY);
    }
    notifications::validate(&fleet.notifications, findings);
}

pub(super) fn diff(old: &Fleet, new: &Fleet, difference: &mut Difference) {
    SETTINGS.diff_bound_keys("", old, new, difference);
    difference.compare_field("failback", old.failback.name(), new.failback.name());
    let delay = |fleet: &Fleet| fleet.failback.delay().map_or_default(text::duration);
    difference.compare_field("failback_delay", delay(old), delay(new));
    ipvs::diff(&old.ipvs, &new.ipvs, difference);
    notifications::diff(&old.notifications, &new.notifications, difference);
    service_registration::diff(&old.publish, &new.publish, difference);
}
