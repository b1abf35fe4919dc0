//! A YAML or JSON tree becomes a document, and a document becomes such a tree.
//!
//! *In*: a [`Value`], from a file or from the wire. *Out*: a [`Document`] that keeps every rule, or every [`Fault`] at once, each with its
//! path and, where there is one, a hint: `services[0].scheduler: no scheduler "wlcc"; did you mean "wlc"?`.
//!
//! Keys are the field names of `lvsmesh/v1/desired.proto` without unit suffix ([`objects`]), enums their lower-case words, durations text
//! (`6s`). What lvsmesh is meant to do and does not do yet is refused by name.
//!
//! Each file here is one thing that a document names, with all that there is to say about it: its keys, their ranges and defaults, how it is
//! read, written and checked, and what is said of a change. `grammar/` is what they have in common.

mod discovery;
pub mod feature_level;
mod fleet_settings;
mod forwarding;
mod grammar;
mod health_check;
mod ipvs;
mod notifications;
mod pool;
mod real_server;
mod released_paths;
mod routed_vips;
mod routes_and_rules;
mod service;
mod service_registration;
mod sorry_pool;
mod tls;
mod vip;
mod vrrp;
mod warnings;

#[doc(hidden)]
pub use {faults as check, released_paths::level, released_paths::schema};

pub use discovery::is_url;
use grammar::{At, Difference, Faults, Findings, Map, object, values};
pub use grammar::{Change, Detail, Effect, Enumeration, Fault, Key, Kind, Object, Value};
pub(crate) use routed_vips::routing_loop;
pub use routed_vips::{abandoned_groups, attach_changes, routing_loops};
pub use warnings::{STRICT_PAIR, advice, advice_on_change, advice_on_voters, lint, refused_by_dh};

use crate::model::Document;

/// What documents are read with, for other files that people write.
pub mod reading {
    pub use super::grammar::{At, Faults, Map, boolean, list, nearest, string};
    pub use super::notifications::mail_server;
}

/// Ranges that values keep, for whoever fits foreign ones into a document.
pub mod limits {
    pub use super::grammar::limits::{INTERVAL, NAME, WEIGHT};
    pub use super::health_check::{RETRIES, RETRY_DELAY, TIMEOUT};
    pub use super::ipvs::{IPVS_TIMEOUT, SYNC_MAXLEN};
    pub use super::pool::CHECKS;
    #[doc(hidden)]
    pub use super::released_paths::limits::*;
    pub use super::vip::{EXCLUDED, GARP_INTERVAL, GARP_REFRESH, GARP_REPEAT, VIP_ADDRESSES};
    pub use super::vrrp::{
        ADVERT_STEP_V2, ADVERT_STEP_V3, ADVERT_V2, ADVERT_V3, PASS, UNICAST_PEERS,
    };
}

#[rustfmt::skip]
/// The top-level map.
pub const DOCUMENT: Object = Object { name: "Document", planned: &[], keys: &[
    Key::new("fleet", Kind::Map(&fleet_settings::FLEET), "Fleet-wide settings").required(),
    Key::new("vips", Kind::List(&Kind::Map(&vip::VIP)), "VIP groups"),
    Key::new("pools", Kind::List(&Kind::Map(&pool::POOL)), "Pools of real servers"),
    Key::new("services", Kind::List(&Kind::Map(&service::SERVICE)), "Virtual services"),
] };

/// Every kind of map that a document is made of, each once; the document itself first.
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

/// Reads a document and checks every rule that can be checked without knowing the fleet.
///
/// # Errors
///
/// Every fault: what cannot be read in the tree's order, then what breaks a rule. A rule that rests on a value that cannot be read is not
/// reported as well.
pub fn decode(value: &Value) -> Result<Document, Vec<Fault>> {
    let (document, mut faults) = read(value);
    let unread = faults.len();
    for finding in findings(&document).0 {
        if !finding.rests_on_any(&faults[..unread]) {
            faults.push(finding.fault);
        }
    }
    if faults.is_empty() { Ok(document) } else { Err(faults) }
}

/// Reads a document without checking rules between values, or limits narrower than a value's type.
///
/// For what passed [`decode`] once already: a log entry that an older version committed stays readable when a rule becomes stricter.
///
/// # Errors
///
/// Every key that is unknown or missing, and every value that is not of its type.
pub fn decode_committed(value: &Value) -> Result<Document, Vec<Fault>> {
    let (document, faults) = read(value);
    if faults.is_empty() { Ok(document) } else { Err(faults) }
}

/// Writes a document, every default included; [`decode`] gives the same document again.
///
/// Passwords are part of it: what is shown to people is the caller's decision.
#[must_use]
pub fn encode(document: &Document) -> Value {
    object(
        &DOCUMENT,
        [
            Some(fleet_settings::write(&document.fleet)),
            Some(values(&document.vips, vip::write)),
            Some(values(&document.pools, pool::write)),
            Some(values(&document.services, service::write)),
        ],
    )
}

/// Every rule that the document breaks, in the document's order; empty if it is sound.
#[must_use]
pub fn faults(document: &Document) -> Vec<Fault> {
    findings(document).0.into_iter().map(|finding| finding.fault).collect()
}

/// One line for each object that differs, in the document's order: `services/web: scheduler wlc -> rr`.
///
/// Empty only if the documents are equal. Passwords are never shown.
#[must_use]
pub fn changes(old: &Document, new: &Document) -> Vec<String> {
    let mut lines = Vec::new();
    let mut fleet = Difference::default();
    fleet_settings::differences(&old.fleet, &new.fleet, &mut fleet);
    fleet.into_line("fleet", None, &mut lines);

    let (pools, services) = (&old.pools, &old.services);
    grammar::by_name("vips", &old.vips, &new.vips, |vip| &vip.name, vip::differences, &mut lines);
    grammar::by_name("pools", pools, &new.pools, |pool| &pool.name, pool::differences, &mut lines);
    let differ = service::differences;
    grammar::by_name("services", services, &new.services, |it| &it.name, differ, &mut lines);
    lines
}

/// The whole document; it may be used only if there is no fault.
fn read(value: &Value) -> (Document, Vec<Fault>) {
    let mut faults = Faults::default();
    let mut map = Map::open(At { path: String::new(), value }, &DOCUMENT, &mut faults);
    let fleet = map.required("fleet", fleet_settings::read).unwrap_or_default();
    let vips = map.list("vips", vip::read);
    let pools = map.list("pools", pool::read);
    let mut document = Document { fleet, vips, pools, services: Vec::new() };
    document.services = map.list("services", |at, faults| service::read(at, &document, faults));
    (document, faults.0)
}

/// Every broken rule, with what else it is about.
fn findings(document: &Document) -> Findings {
    let mut found = Findings(Vec::new());
    fleet_settings::rules(&document.fleet, &mut found);
    vip::rules(document, &mut found);
    vrrp::no_quorum(document, &mut found);
    ipvs::rules(&document.fleet.ipvs, &mut found);
    service_registration::rules(document, &mut found);
    pool::rules(document, &mut found);
    service::rules(document, &mut found);
    routed_vips::rules(document, &mut found);
    found
}

#[cfg(test)]
mod tests;
