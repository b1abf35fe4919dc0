use super::*;
use crate::command::{Fate, Try};

fn attempt(state: &State, next: &Document, within_ms: u64) -> Command {
    Command::Try(Try {
        amend: Amend {
            base: state.revision(),
            amendment: Amendment::between(state.document(), next),
            author: "operator/ann".into(),
            message: "why".into(),
            unix_ms: 5,
        },
        within_ms,
        well: vec!["web".into()],
    })
}

fn fate(revision: u64, fate: Fate) -> Command {
    Command::Trial { revision, fate }
}

fn over() -> Fate {
    let why = "it was not confirmed within 5m".into();
    Fate::TakenBack { author: "node/a".into(), why, unix_ms: 9 }
}

fn confirmed() -> Fate {
    Fate::Confirmed { author: "operator/ann".into() }
}

impl Fixture {
    fn attempt(&mut self, next: &Document, within_ms: u64) -> Outcome {
        self.run(attempt(&self.state, next, within_ms))
    }

    fn told(&self) -> Vec<String> {
        let told = |event: &Event| {
            let trials = [Kind::OnTrial, Kind::Confirmed, Kind::TakenBack];
            trials.contains(&event.kind).then(|| event.to_string())
        };
        self.state.events().all().filter_map(told).collect()
    }
}

#[test]
fn a_change_that_nobody_confirms_is_taken_back_and_the_history_says_so() {
    let mut fleet = Fixture::new();
    fleet.run(apply(document(&[3]), None));
    assert_eq!(fleet.attempt(&document(&[4]), 300_000), Outcome::Applied { revision: 2 });
    let trial = fleet.state.trial().unwrap();
    assert_eq!((trial.back_to, trial.left_ms, trial.index), (1, 300_000, fleet.index));
    fleet.run(fate(2, Fate::Left(200_000)));
    let trial = fleet.state.trial().unwrap();
    assert_eq!((trial.within_ms, trial.left_ms, trial.index), (300_000, 200_000, fleet.index));

    assert_eq!(fleet.run(fate(2, over())), Outcome::Applied { revision: 3 });
    assert_eq!(**fleet.state.document(), document(&[3]));
    assert!(fleet.state.trial().is_none());
    let last = fleet.state.history().summaries().next_back().unwrap();
    assert_eq!(last.author, "node/a");
    assert_eq!(last.message, "revision 2 was rolled back: it was not confirmed within 5m");
    assert_eq!(
        fleet.told(),
        [
            "revision 2 will be rolled back in 5m unless it is confirmed",
            "revision 2 was rolled back: it was not confirmed within 5m; revision 1 is restored",
        ]
    );
    // Two leaders in a row may say it.
    let late = fleet.run(fate(2, over()));
    assert_eq!(late, Outcome::Rejected(Rejection::NotOnTrial { revision: 2 }));
}

#[test]
fn a_confirmation_or_another_change_ends_the_trial() {
    type End = fn(&mut Fixture) -> Outcome;
    let endings: [(&str, End, u64); 4] = [
        ("confirmed", |fleet| fleet.run(fate(2, confirmed())), 2),
        ("another change", |fleet| fleet.run(apply(document(&[5]), None)), 3),
        ("the same document", |fleet| fleet.run(apply(document(&[4]), None)), 2),
        (
            "an amendment",
            |fleet| {
                let Command::Try(tried) = attempt(&fleet.state, &document(&[5]), 1) else {
                    unreachable!()
                };
                fleet.run(Command::Amend(tried.amend))
            },
            3,
        ),
    ];
    for (why, end, revision) in endings {
        let mut fleet = Fixture::new();
        fleet.run(apply(document(&[3]), None));
        fleet.attempt(&document(&[4]), 300_000);
        assert!(!matches!(end(&mut fleet), Outcome::Rejected(_)), "{why}");
        assert!(fleet.state.trial().is_none(), "{why}");
        assert_eq!(fleet.told()[1..], ["revision 2 was confirmed by operator/ann"], "{why}");
        let late = fleet.run(fate(2, over()));
        assert_eq!(late, Outcome::Rejected(Rejection::NotOnTrial { revision: 2 }), "{why}");
        assert_eq!(fleet.state.revision(), revision, "{why}");
    }
}

#[test]
fn another_change_on_trial_puts_the_end_off_and_the_way_back_stays() {
    let mut fleet = Fixture::new();
    fleet.run(apply(document(&[3]), None));
    fleet.attempt(&document(&[4]), 300_000);
    // A change that is refused is none.
    let stale = fleet.run(apply(document(&[9]), Some(1)));
    assert!(matches!(stale, Outcome::Rejected(Rejection::Stale { .. })));
    fleet.run(fate(2, Fate::Left(1000)));
    assert_eq!(fleet.attempt(&document(&[5]), 60_000), Outcome::Applied { revision: 3 });
    assert_eq!(fleet.attempt(&document(&[5]), 90_000), Outcome::Unchanged { revision: 3 });
    let trial = fleet.state.trial().unwrap();
    assert_eq!((trial.back_to, trial.left_ms), (1, 90_000));

    // A snapshot has the way back, however little of the history it has.
    let mut parts = fleet.state.parts();
    parts.history = History::whole(vec![fleet.state.at(3).unwrap()]).unwrap();
    let mut restored = State::from_parts(parts).unwrap();
    restored.apply(fleet.index + 1, fate(3, over()));
    assert_eq!((restored.revision(), &**restored.document()), (4, &document(&[3])));
}

#[test]
fn the_first_document_is_taken_back_as_well_and_what_is_in_force_is_not_tried() {
    let mut fleet = Fixture::new();
    assert_eq!(fleet.attempt(&document(&[3]), 1000), Outcome::Applied { revision: 1 });
    assert_eq!(fleet.run(fate(1, over())), Outcome::Applied { revision: 2 });
    assert_eq!(fleet.state.document().fleet.name, "blue");
    assert!(fleet.state.document().services.is_empty());

    fleet.run(apply(document(&[3]), None));
    assert_eq!(fleet.attempt(&document(&[3]), 1000), Outcome::Unchanged { revision: 3 });
    assert!(fleet.state.trial().is_none());
}
