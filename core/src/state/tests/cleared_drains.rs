//! A change that adds an address ends the drains and overrides of an earlier server there.

use std::assert_matches;

use super::*;
use crate::command::{Drain, Override, UnconfirmedChange, Verdict};

fn place(last_octet: u8) -> Place {
    Place::all_ports(server(last_octet).address)
}

fn amend(state: &State, servers: &[u8], message: &str) -> Amend {
    let document = document(servers);
    Amend {
        base: state.revision(),
        amendment: DocumentDelta::between(state.declared_document(), &document),
        cleared: state.places_cleared_by(&document, message),
        drain: RemovalDrain::Cut,
        author: "operator/ann".into(),
        message: message.into(),
        unix_ms: 0,
    }
}

fn change(fleet: &mut Fixture, servers: &[u8], message: &str) {
    let outcome = fleet.apply_command(Command::Amend(amend(&fleet.state, servers, message)));
    assert_matches!(outcome, Outcome::Applied { .. });
}

fn drain(fleet: &mut Fixture, places: Vec<Place>) {
    let drain = Drain {
        author: "ann".into(),
        unix_ms: 0,
        message: String::new(),
        for_reboot: false,
        closed: false,
    };
    fleet.apply_command(Command::Drain { places, drain: Some(drain) });
}

/// Returns a fleet with the servers 1 to 3. Server 2 is drained and overridden, and server 3 is drained.
fn fleet_at(level: u32) -> Fixture {
    let mut fleet = Fixture::new();
    fleet.apply_command(Command::Finalize { level });
    fleet.apply_command(apply_document_command(document(&[1, 2, 3]), None));
    drain(&mut fleet, vec![place(2), place(3)]);
    let (author, message) = (String::new(), String::new());
    let value = Some(Override { verdict: Verdict::Up, author, unix_ms: 0, message, end_ms: None });
    fleet.apply_command(Command::Override {
        places: vec![Place::at(server(2).socket_addr())],
        value,
    });
    fleet
}

fn count_drains_and_overrides(fleet: &Fixture) -> (usize, usize) {
    (fleet.state.drains().count(), fleet.state.overrides().count())
}

#[test]
fn added_address_loses_its_old_drain_and_override_except_in_a_rollback() {
    for (message, expected) in [("", (1, 0)), ("rollback to revision 1: oops", (2, 1))] {
        let mut fleet = fleet_at(LEVEL);
        change(&mut fleet, &[1], "");
        assert_eq!(count_drains_and_overrides(&fleet), (2, 1));
        change(&mut fleet, &[1, 2], message);
        assert_eq!(count_drains_and_overrides(&fleet), expected, "{message}");
    }
}

#[test]
fn entry_that_names_no_target_clears_nothing() {
    let mut fleet = fleet_at(11);
    change(&mut fleet, &[1], "");
    fleet.apply_command(delta_command(2, &document(&[1]), &document(&[1, 2])));
    assert_eq!((fleet.state.revision(), count_drains_and_overrides(&fleet)), (3, (2, 1)));
}

#[test]
fn server_whose_removal_awaits_confirmation_stays_drained() {
    let mut fleet = fleet_at(11);
    let amend = amend(&fleet.state, &[1], "");
    let removal = UnconfirmedChange { amend, within_ms: 60_000, healthy_before: Vec::new() };
    fleet.apply_command(Command::ApplyPending(removal));
    change(&mut fleet, &[1, 2], "");
    assert_eq!(count_drains_and_overrides(&fleet), (2, 1));
}

#[test]
fn further_address_of_a_drained_node_stays_drained() {
    let mut fleet = fleet_at(11);
    let addresses = vec![server(1).address, server(4).address];
    fleet.apply_command(Command::Admit(Candidate { addresses, ..candidate("c", 3) }));
    drain(&mut fleet, vec![place(1), place(4)]);
    change(&mut fleet, &[1, 2, 3, 4], "");
    assert_eq!(count_drains_and_overrides(&fleet), (4, 1));
}
