//! The drains and overrides in a snapshot.

use std::time::{SystemTime, UNIX_EPOCH};

use lvsmesh_core::command::{Drain, Override, Place, Verdict};
use lvsmesh_core::state::State;
use lvsmesh_core::time::millis;
use lvsmesh_proto::backup::Backup;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use crate::client::{Client, Retry};
use crate::command::changes::submit_revision::local_author;
use crate::error::Failure;

/// What operators had set, and what would still apply. A drain for a reboot is left out, because it ends by itself.
pub(super) struct Interventions<'a> {
    drains: Vec<(&'a Place, &'a Drain)>,
    /// Each with its remaining lifetime in milliseconds, or 0 if it never expires.
    overrides: Vec<(&'a Place, &'a Override, u64)>,
    /// These belong to members, which a restore does not bring back.
    director_drains: Vec<(&'a String, &'a Drain)>,
}

impl<'a> Interventions<'a> {
    pub(super) fn of(backup: &'a Backup) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self::at(&backup.state, millis(now))
    }

    fn at(state: &'a State, unix_ms: u64) -> Self {
        let overrides = state.overrides().filter_map(|(place, entry)| match entry.end_ms {
            None => Some((place, entry, 0)),
            Some(end_ms) => (end_ms > unix_ms).then(|| (place, entry, end_ms - unix_ms)),
        });
        Self {
            drains: state.drains().filter(|(_, drain)| !drain.for_reboot).collect(),
            overrides: overrides.collect(),
            director_drains: state.routes().drains.iter().collect(),
        }
    }

    fn real_server_lines(&self) -> impl Iterator<Item = String> {
        // A restored drain is not closed, because a new fleet has no connections.
        let line = |&(place, drain): &(&Place, &Drain)| {
            format!("{place}{}, {}", place.pool_suffix(), Drain { closed: false, ..drain.clone() })
        };
        let drains = self.drains.iter().map(line);
        drains.chain(
            self.overrides
                .iter()
                .map(|(place, entry, _)| format!("{place}{}, {entry}", place.pool_suffix())),
        )
    }

    fn director_lines(&self) -> impl Iterator<Item = String> {
        self.director_drains.iter().map(|(name, drain)| format!("director {name}, {drain}"))
    }

    /// Returns a section for `snapshot inspect`, which is empty if there is nothing to list.
    pub(super) fn summary(&self) -> String {
        let lines = self.real_server_lines().chain(self.director_lines());
        let list: String = lines.map(|line| format!("  {line}\n")).collect();
        if list.is_empty() { list } else { format!("\ndrains and overrides\n{list}") }
    }

    /// Returns a line for each, which says whether a restore brings it back.
    pub(super) fn notes(&self, is_empty_fleet: bool) -> Vec<String> {
        let fate = if is_empty_fleet { "restored" } else { "not restored" };
        let servers = self.real_server_lines().map(|it| format!("{fate} from the snapshot: {it}"));
        let directors =
            self.director_lines().map(|it| format!("not restored from the snapshot: {it}"));
        servers.chain(directors).collect()
    }

    /// Sets the real servers' drains and overrides, with their reasons and with the caller as their author.
    pub(super) async fn restore(&self, client: &Client) -> Result<(), Failure> {
        for (place, drain) in &self.drains {
            let request = v1::DrainRequest {
                what: place.real_server(),
                service: place.service.clone().unwrap_or_default(),
                message: drain.message.clone(),
                unverified_author: local_author(),
                allow_unknown: true,
                pool: place.pool.clone().unwrap_or_default(),
                ..Default::default()
            };
            client.call_mutating(Retry::Idempotent, request, ControlClient::drain).await?;
        }
        for &(place, entry, lifetime_ms) in &self.overrides {
            let (weight, up) = match entry.verdict {
                Verdict::Weight(weight) => (Some(weight), None),
                Verdict::Up => (None, Some(true)),
                Verdict::Down => (None, Some(false)),
            };
            let request = v1::SetOverrideRequest {
                what: place.real_server(),
                weight,
                up,
                lifetime_ms,
                message: entry.message.clone(),
                unverified_author: local_author(),
                allow_unknown: true,
                pool: place.pool.clone().unwrap_or_default(),
                ..Default::default()
            };
            client.call_mutating(Retry::Idempotent, request, ControlClient::set_override).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::command::Command;

    use super::*;

    #[test]
    fn expired_overrides_and_drains_for_a_reboot_are_left_out() {
        let mut state = State::default();
        for (host, is_over) in [(1, false), (2, true)] {
            let places = || vec![Place::all_ports([192, 0, 2, host].into())];
            let (author, message) = (|| "ann".to_owned(), || "corrupt disk".to_owned());
            let drain = Drain {
                author: author(),
                unix_ms: 0,
                message: message(),
                for_reboot: is_over,
                closed: false,
            };
            state.apply_locally(0, Command::Drain { places: places(), drain: Some(drain) });
            let (verdict, end_ms) = (Verdict::Down, Some(if is_over { 1000 } else { 4000 }));
            let value =
                Override { verdict, author: author(), unix_ms: 0, message: message(), end_ms };
            state.apply_locally(0, Command::Override { places: places(), value: Some(value) });
        }
        let interventions = Interventions::at(&state, 1000);
        assert_eq!(interventions.overrides[0].2, 3000);
        let notes = interventions.notes(true);
        assert_eq!(notes.len(), 2, "{notes:?}");
        assert_eq!(notes[0], "restored from the snapshot: 192.0.2.1, drained by ann: corrupt disk");
        assert!(interventions.notes(false)[1].starts_with("not restored"));
    }
}
