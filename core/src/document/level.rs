//! Which words of a document older versions do not know.
//!
//! A node that meets a word that it does not know in a committed entry cannot go on: it would disagree with the others. So no such word is
//! committed before every node knows it. Versions are compared by one number, the feature level, which grows with each release that adds
//! words to the document or fields to the log.

use super::pool::check_name;
use crate::model::{
    By, Document, Failback, Guard, NewServers, NoQuorum, Notifications, OnFailure, PoolSource,
    Through, text,
};

/// The feature level of this version.
///
/// - 1: everything up to the release that did not say its level.
/// - 2: `fleet.failback: delayed | immediate` with `failback_delay`; `fleet.no_quorum` other than `strict`, `vips[].arbiters`.
/// - 3: `services[].addresses`; `pools[].sorry` and `quorum`; `pools[].on_failure`; `pools[].new_servers`; `pools[].slow_start`; `pools[].discovery` with `hold_back`, `drain` or a source other than `file` and `dns`; `fleet.notifications`; `fleet.publish`; `pools[].check` with a `kind` other than `tcp`, a `rise`, `through: vip`, or several of them; log entries that have
///   [`AMENDMENTS`], [`DRAINS`], [`OVERRIDES`], [`ACTS`], [`EVENTS`], [`TRIALS`], [`TOKENS`] or [`KEYS`].
pub const LEVEL: u32 = 3;

/// The first level that knows drains.
pub const DRAINS: u32 = 3;

/// The first level that counts the steps of a slow start.
pub const SLOW_START: u32 = 3;

/// The first level that takes weights from checks.
pub const RATINGS: u32 = 3;

/// The first level that knows overrides.
pub const OVERRIDES: u32 = 3;

/// The first level that reads a log entry or a snapshot with what changed in place of a whole document, and one entry for the reports of several nodes.
pub const AMENDMENTS: u32 = 3;

/// The first level that remembers who asked for what, and from where.
pub const ACTS: u32 = 3;

/// The first level that tells events.
pub const EVENTS: u32 = 3;

/// The first level that takes changes back that nobody confirms.
pub const TRIALS: u32 = 3;

/// The first level that reads tokens and keys, of machines and of operators, which only fleets have that make their own certificates.
pub const TOKENS: u32 = 3;

/// The first level that replaces authorities and the key of the lease's datagrams.
pub const KEYS: u32 = 3;

/// The level of versions that do not say it.
pub const FIRST_LEVEL: u32 = 1;

/// A word that not every version knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    /// Where it stands: `fleet.failback`.
    pub path: String,
    /// As it is written there.
    pub word: String,
    /// The first feature level that knows it.
    pub level: u32,
}

/// Every word of the document that is newer than [`FIRST_LEVEL`].
#[must_use]
pub fn needs(document: &Document) -> Vec<Need> {
    let fleet = &document.fleet;
    let mut needs = Vec::new();
    let mut need = |path: &str, word: &str, level| {
        needs.push(Need { path: path.to_owned(), word: word.to_owned(), level });
    };
    if fleet.failback != Failback::Never {
        need("fleet.failback", fleet.failback.name(), 2);
    }
    if fleet.no_quorum != NoQuorum::Strict {
        need("fleet.no_quorum", fleet.no_quorum.name(), 2);
    }
    if fleet.notifications != Notifications::default() {
        let told = if fleet.notifications.mail.is_some() { "mail" } else { "webhooks" };
        need("fleet.notifications", told, 3);
    }
    for (index, publication) in fleet.publish.iter().enumerate() {
        need(&format!("fleet.publish[{index}]"), publication.registry.name(), 3);
    }
    for (index, vip) in document.vips.iter().enumerate() {
        if let Some(arbiter) = vip.arbiters.first() {
            need(&format!("vips[{index}].arbiters"), &arbiter.to_string(), 2);
        }
    }
    for (index, pool) in document.pools.iter().enumerate() {
        if let PoolSource::Discovery(source) = &pool.source {
            let path = format!("pools[{index}].discovery");
            match source.since() {
                (FIRST_LEVEL, _) => {}
                (level, word) => need(&format!("{path}.{}", source.name()), word, level),
            }
            let (guard, known) = (pool.guard, Guard::default());
            if guard.hold_back != known.hold_back {
                need(&format!("{path}.hold_back"), &text::duration(guard.hold_back), 3);
            }
            if guard.drain != known.drain {
                need(&format!("{path}.drain"), &text::duration(guard.drain), 3);
            }
        }
        if let Some(sorry) = &pool.sorry {
            let quorum = sorry.quorum.to_string();
            let (key, word) =
                sorry.pool.as_deref().map_or(("quorum", &*quorum), |it| ("sorry", it));
            need(&format!("pools[{index}].{key}"), word, 3);
        }
        if pool.on_failure != OnFailure::default() {
            need(&format!("pools[{index}].on_failure"), pool.on_failure.name(), 3);
        }
        if pool.new_servers != NewServers::default() {
            need(&format!("pools[{index}].new_servers"), pool.new_servers.name(), 3);
        }
        if let Some(slow_start) = pool.slow_start {
            need(&format!("pools[{index}].slow_start"), &text::duration(slow_start), 3);
        }
        if pool.checks.len() > 1 {
            need(&format!("pools[{index}].check"), "a list", 3);
        }
        for (place, check) in pool.checks.iter().enumerate() {
            let path = format!("pools[{index}].{}", check_name(&pool.checks, place));
            if check.kind.since() > FIRST_LEVEL {
                need(&format!("{path}.kind"), check.kind.name(), check.kind.since());
            }
            if check.through != Through::default() {
                need(&format!("{path}.through"), check.through.name(), 3);
            }
            if check.by != By::default() {
                need(&format!("{path}.by"), check.by.name(), 3);
            }
            if let Some(source) = check.source {
                need(&format!("{path}.source"), &source.to_string(), 3);
            }
            if let Some(fwmark) = check.fwmark {
                need(&format!("{path}.fwmark"), &fwmark.to_string(), 3);
            }
            if check.rise != 1 {
                need(&format!("{path}.rise"), &check.rise.to_string(), 3);
            }
        }
    }
    for (index, service) in document.services.iter().enumerate() {
        if let Some(address) = service.addresses.first() {
            need(&format!("services[{index}].addresses"), &address.to_string(), 3);
        }
    }
    needs
}

/// The feature level that a node must have to read the document.
#[must_use]
pub fn level(document: &Document) -> u32 {
    needs(document).iter().map(|need| need.level).max().unwrap_or(FIRST_LEVEL)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{
        Check, CheckKind, ConsulAgent, Fleet, Pool, Publication, Registry, Service, Sorry, Webhook,
    };

    #[test]
    fn a_word_that_older_versions_do_not_know_is_named() {
        let with = |failback| Document {
            fleet: Fleet { failback, ..Fleet::default() },
            ..Document::default()
        };
        assert_eq!((needs(&with(Failback::Never)), level(&with(Failback::Never))), (vec![], 1));
        for failback in [Failback::Immediate, Failback::Delayed(Failback::DELAY)] {
            let need =
                Need { path: "fleet.failback".into(), word: failback.name().into(), level: 2 };
            assert_eq!((needs(&with(failback)), level(&with(failback))), (vec![need], 2));
        }
        for no_quorum in NoQuorum::ALL {
            let fleet = Fleet { no_quorum, ..Fleet::default() };
            let document = Document { fleet, ..Document::default() };
            let expected = if no_quorum == NoQuorum::Strict { 1 } else { 2 };
            assert_eq!(level(&document), expected, "{no_quorum:?}");
        }
        let mut document = Document::default();
        document.fleet.notifications.webhooks.push(Webhook {
            url: "http://a".into(),
            token_file: None,
            verify: true,
        });
        assert_eq!(
            (needs(&document)[0].path.as_str(), level(&document)),
            ("fleet.notifications", 3)
        );
        document = Document::default();
        document.fleet.publish.push(Publication {
            registry: Registry::Consul(ConsulAgent::default()),
            services: vec![],
            ttl: Publication::TTL,
        });
        assert_eq!((needs(&document)[0].word.as_str(), level(&document)), ("consul", 3));
        document = Document::default();
        document.services.push(Service::new("web", "web", 80, "web"));
        assert_eq!(level(&document), 1);
        document.services[0].addresses.push([192, 0, 2, 10].into());
        let need =
            Need { path: "services[0].addresses".into(), word: "192.0.2.10".into(), level: 3 };
        assert_eq!(needs(&document), [need]);
        let mut checked = Pool::new("web", vec![]);
        checked.checks.push(Check { rise: 2, ..Check::new(CheckKind::Http) });
        checked.checks.push(Check { through: Through::Vip, ..Check::new(CheckKind::Tcp) });
        checked.checks.push(Check { by: By::Agent, ..Check::new(CheckKind::Tcp) });
        checked.sorry = Some(Sorry::new("spare"));
        (checked.on_failure, checked.new_servers) = (OnFailure::Drain, NewServers::Down);
        checked.slow_start = Some(std::time::Duration::from_secs(30));
        document = Document { pools: vec![checked], ..Document::default() };
        let words: Vec<String> = needs(&document).into_iter().map(|need| need.word).collect();
        assert_eq!(
            (words.join(" "), level(&document)),
            ("spare drain down 30s a list http 2 vip agent".to_owned(), 3)
        );
        assert!(level(&document) <= LEVEL, "this version knows its own words");
    }
}
