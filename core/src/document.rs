//! Conversion between a YAML or JSON tree and a validated [`Document`].
//!
//! Decoding a [`Value`], from a file or the wire, yields a valid [`Document`] or all [`Fault`]s at once. Each fault has
//! a path and may have a hint: `services[0].scheduler: invalid scheduler "wlcc"; did you mean "wlc"?`.
//!
//! Keys are the field names of `lvsmesh/v1/desired.proto` without unit suffix ([`objects`]). Enums are lower-case
//! keywords, and durations are strings (`6s`). Planned but unimplemented keys are rejected by name.
//!
//! Each submodule covers one kind of object: its keys, ranges and defaults, and how to read, write, validate and diff
//! it. `grammar/` contains the shared code.

mod address_labels;
mod change_rules;
pub(crate) mod changed_keys;
mod discovery;
mod draft;
mod failover_sets;
pub mod feature_level;
mod fleet_settings;
mod forwarding;
mod grammar;
mod health_check;
mod ipvs;
mod notifications;
mod pool;
mod real_server;
mod routed_vips;
mod routes_and_rules;
pub mod secrets;
mod service;
mod service_registration;
mod sorry_pool;
mod tls;
pub mod trials;
mod vip;
mod virtual_routers;
mod vrrp;
mod warnings;

pub use change_rules::added_violations;
pub use discovery::is_url;
pub use draft::{Draft, missing_check_fault};
pub use failover_sets::members::{
    failover_set_faults, failover_set_warnings, sets_without_voter, sync_loop,
};
pub use grammar::FirstFaults;
use grammar::{
    At, Difference, Faults, Findings, Map, diff_named_objects, write_list, write_object,
};
pub use grammar::{Change, Detail, Effect, Fault, Key, Kind, Object, Value};
pub use pool::NO_CHECK;
pub(crate) use routed_vips::routing_loop_message;
pub use routed_vips::{abandoned_groups, attach_changes, routing_loops};
pub(crate) use vip::groups_by_scoped_address;
pub use warnings::{
    advice, advice_on_change, advice_on_voters, dh_zero_weight_warning, lint, strict_pair_warning,
};

use crate::model::Document;

/// The document's parsing helpers, for reuse with other configuration files.
pub mod reading {
    pub use super::grammar::{At, Faults, Map, boolean, list, nearest, string};
    pub use super::notifications::mail_server;
}

/// Valid ranges of values, for importers that convert foreign configuration to a document.
pub mod limits {
    pub use super::grammar::limits::{INTERVAL, NAME, WEIGHT};
    pub use super::health_check::{RETRIES, RETRY_DELAY, TIMEOUT};
    pub use super::ipvs::{IPVS_TIMEOUT, SYNC_MAXLEN};
    pub use super::pool::CHECKS;
    pub use super::vip::{
        EXCLUDED, GARP_INTERVAL, GARP_REFRESH, GARP_REPEAT, MAX_GROUP_ADDRESSES, max_advertised,
    };
    pub use super::vrrp::{
        ADVERT_STEP_V2, ADVERT_STEP_V3, ADVERT_V2, ADVERT_V3, PASS, UNICAST_PEERS,
    };
}

#[rustfmt::skip]
/// The top-level map.
pub const DOCUMENT: Object = Object { name: "Document", planned: &[], keys: &[
    Key::new("fleet", Kind::Map(&fleet_settings::FLEET), "Fleet-wide settings").required(),
    Key::new("vips", Kind::List(&Kind::Map(&vip::VIP)), "VIP groups").up_to(10_000),
    Key::new("pools", Kind::List(&Kind::Map(&pool::POOL)), "Pools of real servers").up_to(100_000),
    Key::new("services", Kind::List(&Kind::Map(&service::SERVICE)), "Virtual services").up_to(100_000),
] };

/// Returns each kind of map that can occur in a document, starting with the top-level map.
pub fn objects() -> impl Iterator<Item = &'static Object> {
    let mut all = vec![&DOCUMENT];
    let mut next = 0;
    while let Some(object) = all.get(next) {
        for nested in object.keys.iter().filter_map(|key| key.kind.object()) {
            if all.iter().all(|known| known.name != nested.name) {
                all.push(nested);
            }
        }
        next += 1;
    }
    all.into_iter()
}

/// Decodes a document and checks every rule that does not depend on the fleet's state. Omitted keys have the meaning
/// that they have in a gRPC message. What a person has written is read as a [`Draft`].
///
/// # Errors
///
/// Returns all faults: parse errors in tree order, then rule violations. A violation that depends on an unparsable
/// value is omitted.
pub fn decode(value: &Value) -> Result<Document, Vec<Fault>> {
    decode_keeping_first_faults(value, usize::MAX).map_err(|all| all.faults)
}

/// Like [`decode`], for a caller that cannot show all faults. Each service can have a fault with each real server, so
/// they can take far more memory than the document.
///
/// # Errors
///
/// Returns up to `max_faults` faults, and the number of all.
pub fn decode_keeping_first_faults(
    value: &Value,
    max_faults: usize,
) -> Result<Document, FirstFaults> {
    let (document, parse_faults) = parse_unvalidated(value);
    let found = collect_violations(&document, Findings::after_parsing(parse_faults, max_faults));
    if found.count == 0 { Ok(document) } else { Err(found) }
}

/// Decodes a document without checking cross-field rules, or limits narrower than a value's type.
///
/// Use this for documents that already passed [`decode`], so that a stored log entry stays
/// readable when a rule becomes stricter.
///
/// # Errors
///
/// Returns a fault for each unknown or missing key, and for each value of the wrong type.
pub fn decode_committed(value: &Value) -> Result<Document, Vec<Fault>> {
    let (document, faults) = parse_unvalidated(value);
    if faults.is_empty() { Ok(document) } else { Err(faults) }
}

/// Encodes a document, including defaults. [`decode`] and [`Draft`] return the same document from the result.
///
/// The result contains [`secrets`], so the caller decides what to display.
#[must_use]
pub fn encode(document: &Document) -> Value {
    write_object(
        &DOCUMENT,
        [
            Some(fleet_settings::write(&document.fleet)),
            Some(write_list(&document.vips, vip::write)),
            Some(write_list(&document.pools, pool::write)),
            Some(write_list(&document.services, service::write)),
        ],
    )
}

/// Returns all rule violations in document order; empty if the document is valid.
#[must_use]
pub fn faults(document: &Document) -> Vec<Fault> {
    collect_violations(document, Findings::default()).faults
}

/// Returns one line for each changed object, in document order: `services/web: scheduler wlc -> rr`.
///
/// Empty only if the documents are equal. Secrets are never shown.
#[must_use]
pub fn changes(old: &Document, new: &Document) -> Vec<String> {
    stored_changes(old, new).iter().map(|line| secrets::redact_change(line)).collect()
}

/// Returns the lines of [`changes`] as a revision stores them, with secrets. They are part of the state's hash.
pub(crate) fn stored_changes(old: &Document, new: &Document) -> Vec<String> {
    let mut lines = Vec::new();
    let mut fleet = Difference::default();
    fleet_settings::diff(&old.fleet, &new.fleet, &mut fleet);
    fleet.append_summary_line("fleet", None, &mut lines);

    diff_named_objects("vips", &old.vips, &new.vips, |it| &it.name, vip::diff, &mut lines);
    diff_named_objects("pools", &old.pools, &new.pools, |it| &it.name, pool::diff, &mut lines);
    diff_named_objects(
        "services",
        &old.services,
        &new.services,
        |it| &it.name,
        service::diff,
        &mut lines,
    );
    lines
}

/// Returns the document and its parse errors. The document is usable only if there are none.
fn parse_unvalidated(value: &Value) -> (Document, Vec<Fault>) {
    let mut faults = Faults::default();
    let mut map = Map::open(At { path: String::new(), value }, &DOCUMENT, &mut faults);
    let fleet = map.required("fleet", fleet_settings::read).unwrap_or_default();
    let vips = map.list("vips", vip::read);
    let pools = map.list("pools", pool::read);
    let routed_groups =
        vips.iter().filter(|vip| vip.is_routed()).map(|vip| vip.name.as_str()).collect();
    let services =
        map.list("services", |at, faults| service::read(at, &fleet.ipvs, &routed_groups, faults));
    let mut document = Document { fleet, vips, pools, services };
    real_server::complete_ports(&mut document, value);
    (document, faults.0)
}

/// Adds all rule violations to `findings`.
fn collect_violations(document: &Document, mut findings: Findings) -> FirstFaults {
    fleet_settings::validate(&document.fleet, &mut findings);
    vip::validate(document, &mut findings);
    vrrp::validate_no_quorum_priority(document, &mut findings);
    ipvs::validate(&document.fleet.ipvs, &mut findings);
    service_registration::validate(document, &mut findings);
    pool::validate(document, &mut findings);
    service::validate(document, &mut findings);
    routed_vips::validate(document, &mut findings);
    failover_sets::validate(document, &mut findings);
    trials::validate(document, &mut findings);
    findings.finish()
}

#[cfg(test)]
pub(crate) mod tests;
