//! Storage for drains and overrides, keyed by the real servers and services that they apply to.

use std::collections::BTreeMap;

use crate::command::{Drain, Override, Place};
use crate::model::RealServer;

/// Drains or overrides, keyed by their target: an address with an optional port, service and pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PlaceMap<T>(pub(super) BTreeMap<Place, T>);

/// Each target has at least one drain, and at most one of each author, oldest first.
pub(super) type Drains = PlaceMap<Vec<Drain>>;

pub(super) type Overrides = PlaceMap<Override>;

impl<T> Default for PlaceMap<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: Clone> PlaceMap<T> {
    /// Returns the most specific entry that matches a real server of `pool`. If `service` is `None`, per-service
    /// entries are ignored. An entry for all pools takes precedence, so that a team cannot undo it.
    pub(super) fn lookup(
        &self,
        pool: &str,
        real_server: &RealServer,
        service: Option<&str>,
    ) -> Option<(&Place, &T)> {
        self.matching(pool, real_server, service).max_by_key(|(place, _)| place.pool.is_none())
    }

    /// Returns the entries that match a real server of `pool`, the most specific one last.
    pub(super) fn matching(
        &self,
        pool: &str,
        real_server: &RealServer,
        service: Option<&str>,
    ) -> impl Iterator<Item = (&Place, &T)> {
        let same_address = self.0.range(Place::all_ports(real_server.address)..);
        let same_address =
            same_address.take_while(move |(place, _)| place.address == real_server.address);
        same_address.filter(move |(place, _)| {
            place.has_in(pool, real_server)
                && (place.service.is_none() || place.service.as_deref() == service)
        })
    }

    /// Sets the value for `places`. `None` removes the entries that `places` cover.
    pub(super) fn set(&mut self, places: &[Place], value: Option<&T>) {
        for place in places {
            match value {
                Some(value) => {
                    self.0.insert(place.clone(), value.clone());
                }
                None => self.0.retain(|existing, _| !place.covers(existing)),
            }
        }
    }
}

impl FromIterator<(Place, Drain)> for Drains {
    fn from_iter<I: IntoIterator<Item = (Place, Drain)>>(drains: I) -> Self {
        let mut all = Self::default();
        for (place, drain) in drains {
            all.0.entry(place).or_default().push(drain);
        }
        all
    }
}

impl Drains {
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Place, &Drain)> {
        self.0.iter().flat_map(|(place, drains)| drains.iter().map(move |drain| (place, drain)))
    }

    /// Removes the drains for which `ends` holds. Returns the targets that are no longer drained.
    pub(super) fn remove_if(&mut self, ends: impl Fn(&Place, &Drain) -> bool) -> Vec<Place> {
        let emptied = self.0.extract_if(.., |place, drains| {
            drains.retain(|drain| !ends(place, drain));
            drains.is_empty()
        });
        emptied.map(|(place, _)| place).collect()
    }

    /// Removes the drains of services that no longer exist.
    pub(super) fn retain_services(&mut self, service_exists: impl Fn(&str) -> bool) {
        self.0.retain(|place, _| place.service.as_deref().is_none_or(&service_exists));
    }
}

impl Overrides {
    /// Removes overrides that expire at or before `unix_ms`.
    pub(super) fn remove_expired(&mut self, unix_ms: u64) {
        self.0.retain(|_, entry| entry.end_ms.is_none_or(|end| end > unix_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(last: u8, port: Option<u16>, service: Option<&str>) -> Place {
        let service = service.map(ToOwned::to_owned);
        Place { address: [192, 0, 2, last].into(), port, service, pool: None }
    }

    #[test]
    fn per_service_drain_affects_only_that_service_until_address_is_undrained() {
        let real_server = RealServer::new([192, 0, 2, 3].into(), 80, 1);
        let drain = |author: &str| Drain {
            author: author.into(),
            unix_ms: 1,
            message: String::new(),
            for_reboot: false,
            closed: false,
        };
        #[rustfmt::skip]
        let cases = [
            // drained, by whom                                     for all     for web     for mail
            (vec![place(3, None, Some("web"))],                     None,       Some(0),    None),
            (vec![place(3, Some(80), Some("web"))],                 None,       Some(0),    None),
            (vec![place(3, Some(81), Some("web"))],                 None,       None,       None),
            (vec![place(3, None, None), place(3, None, Some("web"))], Some(0),  Some(1),    Some(0)),
            (vec![place(3, Some(80), None), place(3, None, Some("web"))], Some(0), Some(0), Some(0)),
            (vec![place(2, None, None), place(4, None, None)],      None,       None,       None),
        ];
        for (places, all, web, mail) in cases {
            let mut drains = PlaceMap::<Drain>::default();
            for (author_index, place) in places.iter().enumerate() {
                drains.set(std::slice::from_ref(place), Some(&drain(&author_index.to_string())));
            }
            let author_index = |service| {
                drains
                    .lookup("web", &real_server, service)
                    .map(|(_, it)| it.author.parse().unwrap())
            };
            assert_eq!(
                [author_index(None), author_index(Some("web")), author_index(Some("mail"))],
                [all, web, mail],
                "{places:?}"
            );
            let (mut mail_undrained, mut all_undrained) = (drains.clone(), drains.clone());
            mail_undrained.set(&[place(3, None, Some("mail"))], None);
            assert_eq!(mail_undrained, drains, "nothing was said for that one");
            all_undrained.set(&[place(3, None, None)], None);
            assert_eq!(all_undrained.lookup("web", &real_server, Some("web")), None, "{places:?}");
        }
    }

    #[test]
    fn drain_applies_to_one_port_or_whole_address() {
        let place = |last, port| place(last, port, None);
        let real_server = |last, port| RealServer::new([192, 0, 2, last].into(), port, 1);
        let drain = |message: &str| Drain {
            author: "operator/ann".into(),
            unix_ms: 1,
            message: message.into(),
            for_reboot: false,
            closed: false,
        };
        let mut drains = PlaceMap::<Drain>::default();
        drains.set(&[place(3, Some(80)), place(4, None)], Some(&drain("new kernel")));
        let drained = |drains: &PlaceMap<Drain>| {
            let all =
                [real_server(3, 80), real_server(3, 81), real_server(4, 80), real_server(5, 80)];
            all.map(|real_server| drains.lookup("web", &real_server, None).is_some())
        };
        assert_eq!(drained(&drains), [true, false, true, false]);
        drains.set(&[place(4, Some(80))], None);
        assert_eq!(drained(&drains), [true, false, true, false], "the address still is");
        drains.set(&[place(3, None), place(4, None)], None);
        assert_eq!(drained(&drains), [false; 4]);
        assert_eq!(drain("new kernel").to_string(), "drained by operator/ann: new kernel");
        assert_eq!(drain("").to_string(), "drained by operator/ann");
    }
}
