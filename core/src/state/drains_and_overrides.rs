//! What operators say of real servers in place of document and checks: drains and overrides together.

use super::event_log::Events;
use super::override_map::{Drains, Overrides};
use crate::command::{Drain, Place, Verdict};
use crate::model::RealServer;

/// All that stands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DrainsAndOverrides {
    /// Real servers that get no new connection.
    pub(super) drains: Drains,
    /// Real servers of which an operator knows better than document and checks.
    pub(super) overrides: Overrides,
}

impl DrainsAndOverrides {
    /// Real servers get no new connection, or are taken back.
    pub(super) fn drain(&mut self, places: &[Place], drain: Option<&Drain>, events: &mut Events) {
        let standing = &self.drains.0;
        match drain {
            Some(drain) if drain.for_reboot => {
                let new = places.iter().filter(|place| !standing.contains_key(place));
                let new: Vec<Place> = new.cloned().collect();
                events.note_drains(standing, &new, Some(drain));
                self.drains.add(places, drain);
            }
            Some(drain) => {
                events.note_drains(standing, places, Some(drain));
                self.drains.set(places, Some(drain));
            }
            None => {
                events.note_drains(standing, &self.drains.within(places), None);
                self.drains.set(places, None);
            }
        }
    }

    /// A machine is up again.
    pub(super) fn rebooted(&mut self, places: &[Place], events: &mut Events) {
        let standing = &self.drains.0;
        let back = |place: &&Place| standing.get(place).is_some_and(|drain| drain.for_reboot);
        let back: Vec<Place> = places.iter().filter(back).cloned().collect();
        events.note_drains(standing, &back, None);
        self.drains.rebooted(places);
    }

    /// Places of which overrides end then or earlier.
    pub(super) fn over(&self, unix_ms: u64) -> Vec<Place> {
        let over = self.overrides.0.iter();
        let over = over.filter(|(_, said)| said.end_ms.is_some_and(|end| end <= unix_ms));
        over.map(|(place, _)| place.clone()).collect()
    }

    /// Takes back everything that was said of these places.
    pub(super) fn forget(&mut self, places: &[Place]) {
        self.drains.set(places, None);
        self.overrides.set(places, None);
    }

    /// What a real server weighs in that service, or without one in all of them, if the document or its source gives it this weight.
    pub(super) fn weight(&self, real_server: &RealServer, service: Option<&str>) -> u32 {
        match self.verdict(real_server) {
            _ if self.drains.of(real_server, service).is_some() => 0,
            Some(Verdict::Weight(weight)) => weight,
            Some(Verdict::Up | Verdict::Down) | None => real_server.weight,
        }
    }

    /// Whether a real server is up, if its check has no fault or has one.
    pub(super) fn is_up(&self, real_server: &RealServer, well: bool) -> bool {
        match self.verdict(real_server) {
            Some(Verdict::Up) => true,
            Some(Verdict::Down) => false,
            Some(Verdict::Weight(_)) | None => well,
        }
    }

    /// Whether a real server has no weight in any of these services.
    pub(super) fn rests<'a>(
        &self,
        real_server: &RealServer,
        mut services: impl Iterator<Item = &'a str>,
    ) -> bool {
        let none = |service| self.weight(real_server, service) == 0;
        none(None)
            || services
                .next()
                .is_some_and(|one| none(Some(one)) && services.all(|it| none(Some(it))))
    }

    fn verdict(&self, real_server: &RealServer) -> Option<Verdict> {
        self.overrides.of(real_server, None).map(|(_, said)| said.verdict)
    }
}
