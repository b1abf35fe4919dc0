//! Several authors, and real servers that come and go.

use super::*;
use crate::change::pool_switch::cutting_switches;
use crate::change::shared_objects::changes_for_other_services;
use crate::command::{Drain, Enrol, Place};
use crate::events::{Fact, Kind};
use crate::fleet::departures::{Departures, FORGET_TIMEOUT, predecessors};
use crate::membership::{self, JoinMode};
use crate::time::Mono;

fn real_server_node(name: &str, last_octet: u8) -> Candidate {
    let addresses = vec![server(last_octet).address];
    Candidate { roles: [Role::RealServer].into(), addresses, ..candidate(name, last_octet) }
}

fn drain_by(author: &str) -> Drain {
    Drain {
        author: author.into(),
        unix_ms: 0,
        message: String::new(),
        for_reboot: false,
        closed: false,
    }
}

impl Fixture {
    /// Has the real servers 3 and 4, and an ephemeral token.
    fn shared() -> Self {
        let mut fleet = Self::new();
        fleet.apply_command(Command::Finalize { level: LEVEL });
        fleet.apply_command(apply_document_command(document(&[3, 4]), None));
        let token = Token {
            id: "auto".into(),
            hash: [0; 32],
            roles: [Role::RealServer].into(),
            uses: u32::MAX,
            is_shared: false,
            is_ephemeral: true,
            end_ms: u64::MAX,
            names: String::new(),
            from: None,
            author: "local/a".into(),
        };
        fleet.apply_command(Command::CreateToken { token, unix_ms: 0 });
        fleet
    }

    fn enrol_ephemeral(&mut self, name: &str, last_octet: u8) -> Outcome {
        let candidate = real_server_node(name, last_octet);
        let key = [last_octet; 32];
        self.apply_command(Command::Enrol(Enrol {
            token: "auto".into(),
            candidate,
            key,
            from: None,
            unix_ms: 0,
        }))
    }

    fn join_ephemeral(&mut self, name: &str, last_octet: u8) -> NodeId {
        let Outcome::Admitted { id } = self.enrol_ephemeral(name, last_octet) else {
            panic!("refused")
        };
        id
    }

    fn drain_server_3(&mut self, drain: Drain) {
        let places = vec![Place::all_ports(server(3).address)];
        self.apply_command(Command::Drain { places, drain: Some(drain) });
    }

    fn undrain_server_3(&mut self, author: &str) {
        let places = vec![Place::all_ports(server(3).address)];
        self.apply_command(Command::Undrain { places, author: author.into() });
    }

    fn drain_authors(&self) -> Vec<&str> {
        self.state.drains().map(|(_, drain)| drain.author.as_str()).collect()
    }

    fn count_events(&self, kind: Kind) -> usize {
        self.state.events().all().filter(|it| it.kind == kind).count()
    }
}

#[test]
fn server_returns_when_the_drain_of_every_author_has_ended() {
    let mut fleet = Fixture::shared();
    for author in ["operator/ann", "operator/ci", "local/a", "local/b"] {
        fleet.drain_server_3(drain_by(author));
    }
    assert_eq!(
        fleet.drain_authors(),
        ["operator/ann", "operator/ci", "local/b"],
        "root is one author"
    );
    for author in ["operator/ci", "local/a", "operator/eve"] {
        fleet.undrain_server_3(author);
    }
    assert_eq!(
        (fleet.drain_authors(), fleet.count_events(Kind::Undrained)),
        (vec!["operator/ann"], 0)
    );
    fleet.undrain_server_3("operator/ann");
    assert_eq!((fleet.drain_authors(), fleet.count_events(Kind::Undrained)), (vec![], 1));
}

#[test]
fn below_cluster_version_12_a_drain_replaces_the_previous_one() {
    let mut fleet = Fixture::new();
    fleet.apply_command(Command::Finalize { level: 11 });
    fleet.drain_server_3(drain_by("operator/ann"));
    fleet.drain_server_3(drain_by("operator/ci"));
    assert_eq!(fleet.drain_authors(), ["operator/ci"]);
}

#[test]
fn reboot_ends_only_the_drain_for_it() {
    let for_reboot = || Drain { for_reboot: true, ..drain_by("local/web") };
    let rebooted = || Command::Rebooted { places: vec![Place::all_ports(server(3).address)] };
    let mut fleet = Fixture::shared();
    fleet.drain_server_3(for_reboot());
    fleet.apply_command(rebooted());
    assert_eq!(fleet.drain_authors(), [""; 0]);
    fleet.drain_server_3(drain_by("operator/ann"));
    fleet.drain_server_3(for_reboot());
    fleet.apply_command(rebooted());
    assert_eq!(fleet.drain_authors(), ["operator/ann"]);
}

#[test]
fn drain_in_one_pool_leaves_the_same_server_in_another_alone() {
    let mut fleet = Fixture::shared();
    let place = Place { pool: Some("shop".into()), ..Place::all_ports(server(3).address) };
    fleet.apply_command(Command::Drain {
        places: vec![place],
        drain: Some(drain_by("operator/shop")),
    });
    let weights =
        ["shop", "web"].map(|pool| fleet.state.weight_after_overrides(pool, &server(3), None));
    assert_eq!(weights, [0, 1]);
}

#[test]
fn ephemeral_node_votes_only_until_a_permanent_witness_exists() {
    let mut fleet = Fixture::shared();
    let ephemeral = fleet.join_ephemeral("auto-1", 5);
    assert!(membership::voters(fleet.state.members()).contains(&ephemeral));
    fleet.apply_command(Command::Admit(real_server_node("witness", 6)));
    assert!(!membership::voters(fleet.state.members()).contains(&ephemeral));
    assert_matches!(
        fleet.enrol_ephemeral("witness", 6),
        Outcome::Rejected(Rejection::Token(TokenRefusal::Permanent { .. }))
    );
}

#[test]
fn only_a_silent_ephemeral_node_without_a_pool_or_a_vote_is_forgotten() {
    let mut fleet = Fixture::shared();
    let [_listed, voter, answering, gone] =
        [3, 5, 6, 7].map(|octet| fleet.join_ephemeral(&format!("auto-{octet}"), octet));
    fleet.apply_command(Command::Admit(real_server_node("permanent", 8)));
    let silent = fleet.state.members().map(|it| it.id).filter(|id| *id != answering).collect();
    let mut departures = Departures::default();
    let mut update = |time: Duration, has_quorum| {
        departures.update(
            Mono::default().after(time),
            &fleet.state,
            &[voter].into(),
            &silent,
            has_quorum,
        )
    };
    assert_eq!(update(Duration::ZERO, true), []);
    assert_eq!(update(FORGET_TIMEOUT, false), [], "the leader may be the one that is cut off");
    assert_eq!(update(FORGET_TIMEOUT, true), [], "its time starts again");
    assert_eq!(update(FORGET_TIMEOUT * 2, true), [gone]);
}

#[test]
fn forgotten_node_takes_its_drains_along_and_may_return_unlike_a_removed_one() {
    let mut fleet = Fixture::shared();
    let [forgotten, removed] =
        [3, 4].map(|octet| fleet.join_ephemeral(&format!("auto-{octet}"), octet));
    fleet.drain_server_3(drain_by("operator/ann"));
    fleet.apply_command(Command::Forget { nodes: vec![NodeId(1), forgotten], successor: None });
    fleet.apply_command(Command::Remove { name: "auto-4".into(), vacates: true });
    assert_eq!((fleet.state.members().len(), fleet.drain_authors()), (2, vec![]));
    assert_eq!([forgotten, removed].map(|id| fleet.state.was_expelled(id)), [false, true]);
}

#[test]
fn join_replaces_only_a_real_server_at_its_source_address() {
    let mut fleet = Fixture::shared();
    fleet.apply_command(Command::Admit(real_server_node("old", 5)));
    let count = |new: &Candidate, from, token| {
        predecessors(&fleet.state, new, from, JoinMode::Replace, token).len()
    };
    let (new, own_address) = (real_server_node("new", 5), server(5).address);
    assert_eq!(count(&new, own_address, None), 1);
    assert_eq!(count(&new, server(6).address, None), 0);
    assert_eq!(count(&new, own_address, fleet.state.join_tokens().token("auto")), 0);
    let at_director = candidate("new", 2);
    assert_eq!(count(&at_director, at_director.addresses[0], None), 0);
}

#[test]
fn scaling_neither_grows_the_state_nor_crowds_out_rarer_events() {
    let mut fleet = Fixture::shared();
    fleet.apply_command(Command::Admit(real_server_node("witness", 9)));
    fleet.apply_command(Command::Observed(vec![Fact::Silent(NodeId(2))]));
    let mut size_after = |numbers: std::ops::Range<u32>| {
        for number in numbers {
            let id = fleet.join_ephemeral(&format!("auto-{number:04}"), 5);
            fleet.apply_command(Command::Observed(vec![Fact::Silent(id)]));
            fleet.apply_command(Command::Forget { nodes: vec![id], successor: None });
        }
        // Numbers get longer.
        format!("{:?}", fleet.state).replace(char::is_numeric, "").len()
    };
    assert_eq!(size_after(0..1100), size_after(1100..2200));
    assert_eq!(fleet.count_events(Kind::NodeLost), 1);
}

#[test]
fn event_names_the_servers_that_a_source_has_added_and_removed() {
    let mut fleet = Fixture::shared();
    let mut discovered = document(&[]);
    discovered.pools[0].source = dns_source("web.example");
    fleet.apply_command(apply_document_command(discovered, None));
    for servers in [&[5, 6][..], &[5, 6], &[6, 7]] {
        fleet.apply_command(discovery_result(servers, SourceStatus::Synced));
    }
    let events: Vec<_> =
        fleet.state.events().all().filter(|it| it.kind == Kind::ServersChanged).collect();
    assert_eq!((events.len(), &*events[1].reason), (2, "added 10.0.0.7:80; removed 10.0.0.5:80"));
}

#[test]
fn switch_to_a_pool_without_the_serving_servers_cuts_connections() {
    let fleet = Fixture::shared();
    let switch_to = |servers: &[u8]| {
        let mut next = document(servers);
        next.pools[0].name = "green".into();
        next.services[0].pool = "green".into();
        cutting_switches(&fleet.state, &next)
    };
    assert_eq!(switch_to(&[3, 4, 5]), [""; 0]);
    assert_eq!(
        switch_to(&[4, 5]),
        ["service web: pool green lacks 1 of the 2 real servers that serve in pool web"]
    );
    assert_eq!(cutting_switches(&fleet.state, &document(&[5])), [""; 0], "these servers drain");
}

#[test]
fn changed_pool_affects_the_services_outside_a_file() {
    let affected = |servers: &[u8], own: &str| {
        changes_for_other_services(&document(&[3]), &document(servers), &[own.to_owned()].into())
    };
    assert_eq!(affected(&[4], "blog"), ["service web uses pool web"]);
    assert!(affected(&[4], "web").is_empty() && affected(&[3], "blog").is_empty());
}
