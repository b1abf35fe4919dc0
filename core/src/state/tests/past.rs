use std::collections::BTreeSet;

use super::*;
use crate::command::Drain;
use crate::events::Fact;

/// When the documents of these tests were applied.
const BEGIN: u64 = 1_700_000_000_000;

/// What is to be known later.
#[derive(Debug, PartialEq, Eq)]
struct Then {
    holder: Option<String>,
    silent: BTreeSet<String>,
    faults: Vec<(SocketAddr, String)>,
    drains: Vec<(Place, String)>,
    revision: u64,
}

fn then(state: &State, holder: Option<String>, silent: BTreeSet<String>) -> Then {
    Then {
        holder,
        silent,
        faults: state.faults().map(|(_, at, fault)| (at, fault.to_string())).collect(),
        drains: state.drains().map(|(place, drain)| (place.clone(), drain.to_string())).collect(),
        revision: state.revision(),
    }
}

#[test]
fn each_moment_that_is_remembered_can_be_seen_again() {
    let health = |last: u8, fault: Option<&str>| {
        let fault = fault.map(str::to_owned);
        let real_server = server(last).socket_addr();
        Command::Health(vec![HealthChange {
            pool: "web".into(),
            real_server,
            fault: fault.map(Into::into),
        }])
    };
    let drain = |last: u8, message: Option<&str>| Command::Drain {
        places: vec![Place {
            port: (last == 4).then_some(80),
            ..Place::whole(server(last).address)
        }],
        drain: message.map(|message| Drain {
            author: "operator/ann".into(),
            unix_ms: 0,
            message: message.into(),
            for_reboot: false,
        }),
    };
    let facts = |facts: &[Fact]| Command::Seen(facts.to_vec());
    let holds = |id| Fact::Holds { node: NodeId(id), why: String::new() };
    let unheld = || Fact::Unheld { why: "no carrier".into() };
    let mut fleet = Fixture::new();
    fleet.run(apply(document(&[3, 4, 5]), None));
    // From here on there are events.
    fleet.run(Command::Seen(vec![]));
    let steps = [
        facts(&[holds(1)]),
        health(3, Some("refused: by peer")),
        drain(3, Some("disk: full")),
        facts(&[holds(2), Fact::Silent(NodeId(1))]),
        health(3, None),
        health(3, Some("timed out")),
        drain(4, Some("")),
        facts(&[unheld()]),
        drain(3, None),
        facts(&[holds(2), Fact::Answers(NodeId(1))]),
        health(3, None),
        drain(4, None),
        facts(&[holds(1), Fact::Silent(NodeId(2))]),
        apply(document(&[3, 4]), None),
    ];
    let mut remembered = Vec::new();
    for (step, command) in steps.into_iter().enumerate() {
        let unix_ms = BEGIN + u64::try_from(step).unwrap() * 1000;
        let changes_document = matches!(command, Command::Apply(_));
        fleet.index += 1;
        fleet.state.apply_at(fleet.index, unix_ms, command);
        let state = &fleet.state;
        let known = state.events().known();
        let holder = Some(known.holder.clone()).filter(|_| !known.unheld);
        let silent = known.silent.iter().map(|id| state.member(*id).unwrap().name.clone());
        if !changes_document {
            remembered.push((unix_ms, then(state, holder, silent.collect())));
        }
    }
    for (unix_ms, mut expected) in remembered {
        // The fixture's documents are all of one moment, so the last one was in force ever since.
        expected.revision = 2;
        let past = fleet.state.as_of(unix_ms + 1).expect("it is remembered");
        let seen = then(&past.state, past.holder.clone(), past.silent.clone());
        assert_eq!(seen, expected, "{} s", (unix_ms - BEGIN) / 1000);
    }
    assert_eq!(fleet.state.remembers_since(), Some(BEGIN));
    assert_eq!(fleet.state.as_of(BEGIN - 1), None);
    assert_eq!(State::default().as_of(BEGIN), None);
}
