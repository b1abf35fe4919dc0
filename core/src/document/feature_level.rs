//! Finds the document keys that older agents or clients lack. A key gets its level from `.since()` in its declaration.
//!
//! An older agent would ignore such a key, so a document is committed only if the cluster version covers all of them.
//! An older client would drop it.

use super::grammar::simple_fields::Settings;
use super::{ipvs, pool, service, vip, vrrp};
use crate::model::{Connections, Document, NewServers, NoQuorum};
use crate::version::{OLDEST, OLDEST_CLIENT};

/// The feature level of the values `adaptive` and `auto`.
const AUTOMATIC_VALUES_LEVEL: u32 = 11;

/// A key or command that requires a feature level above [`OLDEST_CLIENT`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    /// Path of the key: `pools[0].slow_start`.
    pub path: String,
    /// The key's value, as written in the document.
    pub word: String,
    /// The first feature level that supports the key.
    pub level: u32,
}

/// Lists the document's keys that the oldest client lacks, in order.
#[must_use]
pub fn needs(document: &Document) -> Vec<Need> {
    let mut needs =
        Vec::from_iter((document.fleet.no_quorum == NoQuorum::Adaptive).then(|| Need {
            path: "fleet.no_quorum".to_owned(),
            word: NoQuorum::Adaptive.name().to_owned(),
            level: AUTOMATIC_VALUES_LEVEL,
        }));
    needs.extend((document.fleet.ipvs.connections == Connections::Auto).then(|| Need {
        path: "fleet.ipvs.connections".to_owned(),
        word: Connections::Auto.name().to_owned(),
        level: AUTOMATIC_VALUES_LEVEL,
    }));
    needs.extend(object_needs(|| "fleet.ipvs".to_owned(), &ipvs::SETTINGS, &document.fleet.ipvs));
    for (index, group) in document.vips.iter().enumerate() {
        needs.extend(object_needs(|| format!("vips[{index}]"), &vip::SETTINGS, group));
        needs.extend(object_needs(|| format!("vips[{index}].vrrp"), &vrrp::SETTINGS, &group.vrrp));
    }
    for (index, pool) in document.pools.iter().enumerate() {
        needs.extend(object_needs(|| format!("pools[{index}]"), &pool::SETTINGS, pool));
        needs.extend((pool.new_servers == NewServers::Auto).then(|| Need {
            path: format!("pools[{index}].new_servers"),
            word: pool.new_servers.name().to_owned(),
            level: AUTOMATIC_VALUES_LEVEL,
        }));
    }
    for (index, service) in document.services.iter().enumerate() {
        needs.extend(object_needs(|| format!("services[{index}]"), &service::SETTINGS, service));
    }
    needs
}

fn object_needs<T>(path: impl Fn() -> String, settings: &Settings<T>, model: &T) -> Vec<Need> {
    let used = settings.bound.iter().filter(|it| it.level > OLDEST_CLIENT && !it.is_default(model));
    used.map(|setting| Need {
        path: format!("{}.{}", path(), setting.key.name),
        word: setting.display_value(model),
        level: setting.level,
    })
    .collect()
}

/// Returns the first of the document's keys with the highest feature level, if that is above [`OLDEST`].
#[must_use]
pub fn highest_need(document: &Document) -> Option<Need> {
    needs(document)
        .into_iter()
        .filter(|need| need.level > OLDEST)
        .rev()
        .max_by_key(|need| need.level)
}

/// Returns a key in `current` that a client of feature level `level` cannot know, and has not `sent` back.
#[must_use]
pub fn dropped_key<'a>(current: &'a [Need], sent: &[Need], level: u32) -> Option<&'a Need> {
    current.iter().find(|need| need.level > level && !sent.contains(need))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::grammar::literal;
    use crate::document::grammar::simple_fields::Setting;
    use crate::document::{Key, Kind};
    use crate::model::Pool;

    const NEWER: Settings<Pool> = Settings {
        bound: &[Setting::<Pool>::new(
            Key::new("suspect", Kind::Boolean, "").defaults_to(literal!(true)),
            |pool| &pool.suspect,
            |pool| &mut pool.suspect,
        )
        .since(OLDEST + 1)],
        ..pool::SETTINGS
    };

    fn needs_of_pool(suspect: bool) -> Vec<Need> {
        let pool = Pool { suspect, ..Pool::new("web", Vec::new()) };
        object_needs(|| "pools[0]".to_owned(), &NEWER, &pool)
    }

    #[test]
    fn newer_key_needs_its_level_unless_it_has_its_default() {
        assert_eq!(needs_of_pool(true), []);
        let (path, word) = ("pools[0].suspect".to_owned(), "false".to_owned());
        assert_eq!(needs_of_pool(false), [Need { path, word, level: OLDEST + 1 }]);
    }

    #[test]
    fn only_a_client_below_the_level_of_a_key_can_drop_it_unknowingly() {
        let current = needs_of_pool(false);
        assert_eq!(dropped_key(&current, &[], OLDEST), current.first());
        assert_eq!(dropped_key(&current, &current, OLDEST), None);
        assert_eq!(dropped_key(&current, &[], OLDEST + 1), None);
    }
}
