//! What operators have said of real servers, whatever the document, sources and checks say: drains and overrides.

use std::collections::BTreeMap;

use crate::command::{Drain, Override, Place};
use crate::model::RealServer;

/// All that stands of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Placed<T>(pub(super) BTreeMap<Place, T>);

/// Real servers that get no new connection.
pub(super) type Drains = Placed<Drain>;

/// Real servers of which an operator knows better.
pub(super) type Overrides = Placed<Override>;

impl<T> Default for Placed<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: Clone> Placed<T> {
    /// What was said of that real server in that service, or without one in all of them, and of what: of it alone, or of its address.
    pub(super) fn of(
        &self,
        real_server: &RealServer,
        service: Option<&str>,
    ) -> Option<(&Place, &T)> {
        if self.0.is_empty() {
            return None;
        }
        let here = self.0.range(Place::whole(real_server.address)..);
        let here = here.take_while(|(place, _)| place.address == real_server.address);
        let counts = |place: &Place| {
            place.has(real_server)
                && (place.service.is_none() || place.service.as_deref() == service)
        };
        // In their order, what says more comes later.
        here.filter(|(place, _)| counts(place)).last()
    }

    /// Says that of these places, or takes back what was said of them and of parts of them.
    pub(super) fn set(&mut self, places: &[Place], what: Option<&T>) {
        for place in places {
            match what {
                Some(what) => {
                    self.0.insert(place.clone(), what.clone());
                }
                None => self.0.retain(|known, _| !place.covers(known)),
            }
        }
    }

    /// What was said of these places or of parts of them.
    pub(super) fn within(&self, places: &[Place]) -> Vec<Place> {
        let known = self.0.keys().filter(|known| places.iter().any(|place| place.covers(known)));
        known.cloned().collect()
    }
}

impl Drains {
    /// Drains of these places what is not drained yet.
    pub(super) fn add(&mut self, places: &[Place], drain: &Drain) {
        for place in places {
            self.0.entry(place.clone()).or_insert_with(|| drain.clone());
        }
    }

    /// Takes back what was drained for a reboot there.
    pub(super) fn rebooted(&mut self, places: &[Place]) {
        self.0.retain(|place, drain| !(drain.for_reboot && places.contains(place)));
    }

    /// Forgets what was said for services that are not there any more.
    pub(super) fn forget_services(&mut self, is_there: impl Fn(&str) -> bool) {
        self.0.retain(|place, _| place.service.as_deref().is_none_or(&is_there));
    }
}

impl Overrides {
    /// Takes back those that end then or earlier.
    pub(super) fn end(&mut self, unix_ms: u64) {
        self.0.retain(|_, said| said.end_ms.is_none_or(|end| end > unix_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(last: u8, port: Option<u16>, service: Option<&str>) -> Place {
        let service = service.map(ToOwned::to_owned);
        Place { address: [192, 0, 2, last].into(), port, service }
    }

    #[test]
    fn what_is_said_for_one_service_is_said_for_no_other_and_ends_with_what_covers_it() {
        let real = RealServer::new([192, 0, 2, 3].into(), 80, 1);
        let drain = |author: &str| Drain {
            author: author.into(),
            unix_ms: 1,
            message: String::new(),
            for_reboot: false,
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
            let mut drains = Drains::default();
            for (by, place) in places.iter().enumerate() {
                drains.set(std::slice::from_ref(place), Some(&drain(&by.to_string())));
            }
            let by = |service| drains.of(&real, service).map(|(_, it)| it.author.parse().unwrap());
            assert_eq!(
                [by(None), by(Some("web")), by(Some("mail"))],
                [all, web, mail],
                "{places:?}"
            );
            let (mut one, mut other) = (drains.clone(), drains.clone());
            one.set(&[place(3, None, Some("mail"))], None);
            assert_eq!(one, drains, "nothing was said for that one");
            other.set(&[place(3, None, None)], None);
            assert_eq!(other.of(&real, Some("web")), None, "{places:?}");
        }
    }

    #[test]
    fn a_drain_is_of_a_port_or_of_the_whole_address() {
        let place = |last, port| place(last, port, None);
        let real = |last, port| RealServer::new([192, 0, 2, last].into(), port, 1);
        let drain = |message: &str| Drain {
            author: "operator/ann".into(),
            unix_ms: 1,
            message: message.into(),
            for_reboot: false,
        };
        let mut drains = Drains::default();
        drains.set(&[place(3, Some(80)), place(4, None)], Some(&drain("new kernel")));
        let drained = |drains: &Drains| {
            let all = [real(3, 80), real(3, 81), real(4, 80), real(5, 80)];
            all.map(|real| drains.of(&real, None).is_some())
        };
        assert_eq!(drained(&drains), [true, false, true, false]);
        drains.set(&[place(4, Some(80))], None);
        assert_eq!(drained(&drains), [true, false, true, false], "the address still is");
        drains.set(&[place(3, None), place(4, None)], None);
        assert_eq!(drained(&drains), [false; 4]);
        assert_eq!(drain("new kernel").to_string(), "drained by operator/ann: new kernel");
        assert_eq!(drain("").to_string(), "drained by operator/ann");
    }

    #[test]
    fn after_a_reboot_a_machine_takes_back_what_it_drained_for_it_and_nothing_else() {
        let place = |port| place(3, port, None);
        let drain = |author: &str, for_reboot| Drain {
            author: author.into(),
            unix_ms: 1,
            message: String::new(),
            for_reboot,
        };
        let (own, anns) = (drain("local/rs-1", true), drain("operator/ann", false));
        #[rustfmt::skip]
        let cases = [
            // why                              drained before          drained meanwhile       what stays
            ("nobody else did",                 &[][..],                &[][..],                &[][..]),
            ("it was drained before",           &[place(None)],         &[],                    &[place(None)]),
            ("a port was",                      &[place(Some(80))],     &[],                    &[place(Some(80))]),
            ("somebody drains it meanwhile",    &[],                    &[place(None)],         &[place(None)]),
            ("a port of it",                    &[],                    &[place(Some(80))],     &[place(Some(80))]),
        ];
        for (why, before, meanwhile, stays) in cases {
            let mut drains = Drains::default();
            drains.set(before, Some(&anns));
            drains.add(&[place(None)], &own);
            drains.set(meanwhile, Some(&anns));
            drains.rebooted(&[place(None)]);
            let left: Vec<Place> = drains.0.keys().cloned().collect();
            assert_eq!(left, stays, "{why}");
            assert!(drains.0.values().all(|drain| *drain == anns), "{why}");
        }
    }
}
