//! Joins that replace the member of the same name.

use super::*;

fn admit_real_server_at(last_octet: u8) -> Command {
    let (roles, addresses) = ([Role::RealServer].into(), vec![server(last_octet).address]);
    Command::Admit(Candidate { roles, addresses, ..candidate("web", last_octet) })
}

fn fleet_with_real_server(level: u32) -> Fixture {
    let mut fleet = Fixture::new();
    fleet.apply_command(Command::Finalize { level });
    fleet.apply_command(apply_document_command(document(&[3, 4]), None));
    fleet.apply_command(admit_real_server_at(3));
    fleet
}

fn replacements(events: &Events) -> Vec<String> {
    events.all().filter(|it| it.kind == Kind::NodeReplaced).map(ToString::to_string).collect()
}

#[test]
fn replacement_has_an_event_and_the_replaced_machine_gets_no_traffic() {
    let mut fleet = fleet_with_real_server(LEVEL);
    fleet.apply_command(admit_real_server_at(3));
    assert!(!fleet.state.has_left(server(3).address), "it is the same machine");
    fleet.apply_command(admit_real_server_at(4));
    assert!(fleet.state.has_left(server(3).address) && !fleet.state.has_left(server(4).address));
    assert_eq!(
        replacements(fleet.state.events()),
        [
            "node web was replaced: it joined again from 192.0.2.3:7400",
            "node web was replaced: a machine at 192.0.2.4:7400 took the place of the one at 192.0.2.3:7400",
        ]
    );

    fleet.apply_command(admit_real_server_at(3));
    assert!(!fleet.state.has_left(server(3).address), "it has joined again");
}

#[test]
fn replacement_below_cluster_version_6_is_applied_as_by_older_releases() {
    let mut fleet = fleet_with_real_server(5);
    fleet.apply_command(admit_real_server_at(4));
    assert!(!fleet.state.has_left(server(3).address));
    assert_eq!(replacements(fleet.state.events()), [""; 0]);
}
