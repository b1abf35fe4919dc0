use std::collections::BTreeSet;

use super::*;
use crate::command::Drain;
use crate::events::Fact;

/// Timestamp of all documents in these tests.
const START_MS: u64 = 1_700_000_000_000;

/// The parts of the state that `as_of` must reconstruct.
#[derive(Debug, PartialEq, Eq)]
struct StateSummary {
    holder: Option<String>,
    unreachable: BTreeSet<String>,
    faults: Vec<(SocketAddr, String)>,
    drains: Vec<(Place, String)>,
    revision: u64,
}

fn summarize(state: &State, holder: Option<String>, unreachable: BTreeSet<String>) -> StateSummary {
    StateSummary {
        holder,
        unreachable,
        faults: state
            .health_faults()
            .map(|(_, address, fault)| (address, fault.to_string()))
            .collect(),
        drains: state.drains().map(|(place, drain)| (place.clone(), drain.to_string())).collect(),
        revision: state.revision(),
    }
}

#[test]
fn as_of_reconstructs_every_recorded_state() {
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
            ..Place::all_ports(server(last).address)
        }],
        drain: message.map(|message| Drain {
            author: "operator/ann".into(),
            unix_ms: 0,
            message: message.into(),
            for_reboot: false,
            closed: false,
        }),
    };
    let facts = |facts: &[Fact]| Command::Observed(facts.to_vec());
    let holds = |id| Fact::Holds { node: NodeId(id), why: String::new() };
    let unheld = || Fact::Unheld { why: "no carrier".into() };
    let mut fleet = Fixture::new();
    fleet.apply_command(apply_document_command(document(&[3, 4, 5]), None));
    // Raises the cluster version, which enables the event log.
    fleet.apply_command(Command::Observed(vec![]));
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
        apply_document_command(document(&[3, 4]), None),
    ];
    let mut recorded = Vec::new();
    for (step, command) in steps.into_iter().enumerate() {
        let unix_ms = START_MS + u64::try_from(step).unwrap() * 1000;
        let changes_document = matches!(command, Command::Apply(_));
        fleet.index += 1;
        fleet.state.apply_at(fleet.index, unix_ms, command);
        let state = &fleet.state;
        let reported = state.events().reported_state();
        let holder = Some(reported.holder.clone()).filter(|_| !reported.unheld);
        let silent = reported.silent.iter().map(|id| state.member(*id).unwrap().name.clone());
        if !changes_document {
            recorded.push((unix_ms, summarize(state, holder, silent.collect())));
        }
    }
    for (unix_ms, mut expected) in recorded {
        // All of the fixture's documents have the same timestamp, so the last one is current throughout.
        expected.revision = 2;
        let past = fleet.state.as_of(unix_ms + 1).expect("it is remembered");
        let actual = summarize(&past.state, past.holder.clone(), past.silent.clone());
        assert_eq!(actual, expected, "{} s", (unix_ms - START_MS) / 1000);
    }
    assert_eq!(fleet.state.history_start_ms(), Some(START_MS));
    assert_eq!(fleet.state.as_of(START_MS - 1), None);
    assert_eq!(State::default().as_of(START_MS), None);
}
