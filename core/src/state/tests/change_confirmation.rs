use std::assert_matches;

use super::*;
use crate::command::{ConfirmationUpdate, UnconfirmedChange};

fn tentative_command(state: &State, next: &Document, within_ms: u64) -> Command {
    Command::ApplyPending(UnconfirmedChange {
        amend: Amend {
            base: state.revision(),
            amendment: DocumentDelta::between(state.document(), next),
            cleared: Vec::new(),
            drain: RemovalDrain::Cut,
            author: "operator/ann".into(),
            message: "why".into(),
            unix_ms: 5,
        },
        within_ms,
        healthy_before: vec!["web".into()],
    })
}

fn update_command(revision: u64, fate: ConfirmationUpdate) -> Command {
    Command::Confirmation { revision, update: fate }
}

fn timed_out() -> ConfirmationUpdate {
    let reason = "it was not confirmed within 5m".into();
    ConfirmationUpdate::TakenBack {
        author: "node/a".into(),
        why: reason,
        unix_ms: 9,
        drain: RemovalDrain::Cut,
    }
}

fn confirmed() -> ConfirmationUpdate {
    ConfirmationUpdate::Confirmed { author: "operator/ann".into() }
}

impl Fixture {
    fn run_tentative(&mut self, next: &Document, within_ms: u64) -> Outcome {
        self.apply_command(tentative_command(&self.state, next, within_ms))
    }

    fn confirmation_events(&self) -> Vec<String> {
        let describe = |event: &Event| {
            let kinds = [Kind::Pending, Kind::Confirmed, Kind::TakenBack];
            kinds.contains(&event.kind).then(|| event.to_string())
        };
        self.state.events().all().filter_map(describe).collect()
    }
}

#[test]
fn unconfirmed_change_is_rolled_back_and_recorded_in_history() {
    let mut fleet = Fixture::new();
    fleet.apply_command(apply_document_command(document(&[3]), None));
    assert_eq!(fleet.run_tentative(&document(&[4]), 300_000), Outcome::Applied { revision: 2 });
    let pending = fleet.state.pending_change().unwrap();
    assert_eq!((pending.back_to, pending.left_ms, pending.index), (1, 300_000, fleet.index));
    fleet.apply_command(update_command(2, ConfirmationUpdate::Left(200_000)));
    let pending = fleet.state.pending_change().unwrap();
    assert_eq!(
        (pending.within_ms, pending.left_ms, pending.index),
        (300_000, 200_000, fleet.index)
    );

    assert_eq!(
        fleet.apply_command(update_command(2, timed_out())),
        Outcome::Applied { revision: 3 }
    );
    assert_eq!(**fleet.state.document(), document(&[3]));
    assert!(fleet.state.pending_change().is_none());
    let last = fleet.state.history().summaries().next_back().unwrap();
    assert_eq!(last.author, "node/a");
    assert_eq!(last.message, "revision 2 was rolled back: it was not confirmed within 5m");
    assert_eq!(
        fleet.confirmation_events(),
        [
            "revision 2 will be rolled back in 5m unless it is confirmed",
            "revision 2 was rolled back: it was not confirmed within 5m; revision 1 is restored",
        ]
    );
    // Two consecutive leaders may both propose the rollback.
    let late = fleet.apply_command(update_command(2, timed_out()));
    assert_eq!(late, Outcome::Rejected(Rejection::NotPending { revision: 2 }));
}

#[test]
fn confirmation_or_later_change_clears_pending_change() {
    type End = fn(&mut Fixture) -> Outcome;
    let endings: [(&str, End, u64); 4] = [
        ("confirmed", |fleet| fleet.apply_command(update_command(2, confirmed())), 2),
        (
            "another change",
            |fleet| fleet.apply_command(apply_document_command(document(&[5]), None)),
            3,
        ),
        (
            "the same document",
            |fleet| fleet.apply_command(apply_document_command(document(&[4]), None)),
            2,
        ),
        (
            "an amendment",
            |fleet| {
                let Command::ApplyPending(change) =
                    tentative_command(&fleet.state, &document(&[5]), 1)
                else {
                    unreachable!()
                };
                fleet.apply_command(Command::Amend(change.amend))
            },
            3,
        ),
    ];
    for (case, end, revision) in endings {
        let mut fleet = Fixture::new();
        fleet.apply_command(apply_document_command(document(&[3]), None));
        fleet.run_tentative(&document(&[4]), 300_000);
        assert!(!matches!(end(&mut fleet), Outcome::Rejected(_)), "{case}");
        assert!(fleet.state.pending_change().is_none(), "{case}");
        assert_eq!(
            fleet.confirmation_events()[1..],
            ["revision 2 was confirmed by operator/ann"],
            "{case}"
        );
        let late = fleet.apply_command(update_command(2, timed_out()));
        assert_eq!(late, Outcome::Rejected(Rejection::NotPending { revision: 2 }), "{case}");
        assert_eq!(fleet.state.revision(), revision, "{case}");
    }
}

#[test]
fn second_tentative_change_restarts_timer_and_keeps_rollback_target() {
    let mut fleet = Fixture::new();
    fleet.apply_command(apply_document_command(document(&[3]), None));
    fleet.run_tentative(&document(&[4]), 300_000);
    // A rejected change does not confirm the pending one.
    let stale = fleet.apply_command(apply_document_command(document(&[9]), Some(1)));
    assert_matches!(stale, Outcome::Rejected(Rejection::Stale { .. }));
    fleet.apply_command(update_command(2, ConfirmationUpdate::Left(1000)));
    assert_eq!(fleet.run_tentative(&document(&[5]), 60_000), Outcome::Applied { revision: 3 });
    assert_eq!(fleet.run_tentative(&document(&[5]), 90_000), Outcome::Unchanged { revision: 3 });
    let pending = fleet.state.pending_change().unwrap();
    assert_eq!((pending.back_to, pending.left_ms), (1, 90_000));

    // A snapshot contains the rollback target even if its history does not.
    let mut parts = fleet.state.parts();
    parts.history = History::from_revisions(vec![fleet.state.get_revision(3).unwrap()]).unwrap();
    let mut restored = State::from_parts(parts).unwrap();
    restored.apply(fleet.index + 1, update_command(3, timed_out()));
    assert_eq!((restored.revision(), &**restored.document()), (4, &document(&[3])));
}

#[test]
fn tentative_change_can_roll_back_when_it_is_first_but_not_when_it_is_a_noop() {
    let mut fleet = Fixture::new();
    assert_eq!(fleet.run_tentative(&document(&[3]), 1000), Outcome::Applied { revision: 1 });
    assert_eq!(
        fleet.apply_command(update_command(1, timed_out())),
        Outcome::Applied { revision: 2 }
    );
    assert_eq!(fleet.state.document().fleet.name, "blue");
    assert!(fleet.state.document().services.is_empty());

    fleet.apply_command(apply_document_command(document(&[3]), None));
    assert_eq!(fleet.run_tentative(&document(&[3]), 1000), Outcome::Unchanged { revision: 3 });
    assert!(fleet.state.pending_change().is_none());
}
