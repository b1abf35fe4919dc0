use std::sync::Arc;

use super::*;
use crate::model::Document;

fn pending_change(index: u64, remaining_secs: u64) -> PendingChange {
    PendingChange {
        author: "operator/ann".into(),
        back_to: 1,
        before: Arc::new(Document::default()),
        within_ms: 100_000,
        left_ms: remaining_secs * 1000,
        index,
        unix_ms: 0,
        healthy_before: vec!["web".into()],
    }
}

fn at_second(second: u64) -> Mono {
    Mono(0).after(Duration::from_secs(second))
}

#[test]
fn countdown_resumes_from_committed_remaining_time_and_expires() {
    let mut countdown = Countdown::default();
    let timed_out = || Some(CountdownAction::Back("it was not confirmed within 100s".into()));
    #[rustfmt::skip]
    let polls = [
        // s    entry, remaining  due
        (1000,  (7, 100),       None),
        (1004,  (7, 100),       None),
        (1005,  (7, 100),       Some(CountdownAction::Say(95_000))),
        // Not committed, so it is proposed again.
        (1006,  (7, 100),       Some(CountdownAction::Say(94_000))),
        (1007,  (8, 94),        None),
        (1012,  (8, 94),        Some(CountdownAction::Say(89_000))),
        // This node is cut off from the log and uses its own clock.
        (1100,  (8, 94),        Some(CountdownAction::Say(1000))),
        (1101,  (8, 94),        timed_out()),
        (1102,  (8, 94),        timed_out()),
        // The deadline was extended.
        (1103,  (9, 100),       None),
    ];
    for (second, (index, remaining_secs), expected) in polls {
        let due =
            countdown.poll(at_second(second), Some(&pending_change(index, remaining_secs)), None);
        assert_eq!(due, expected, "after {second} s");
    }
    // A freshly started agent uses the last committed remaining time.
    assert_eq!(
        Countdown::default().poll(at_second(5), Some(&pending_change(9, 0)), None),
        timed_out()
    );
    assert_eq!(countdown.poll(at_second(9999), None, None), None);
}

#[test]
fn service_failing_for_grace_period_triggers_early_rollback() {
    let mut countdown = Countdown::default();
    let mut rolls_back = |second, regression| {
        let due = countdown.poll(at_second(second), Some(&pending_change(second, 100)), regression);
        matches!(due, Some(CountdownAction::Back(_)))
    };
    let failure = Some("service web has no real server that gets traffic");
    #[rustfmt::skip]
    let polls = [
        (1, failure, false), (10, failure, false),
        // The service recovers, so the grace period restarts at the next failure.
        (10, None, false), (12, failure, false), (21, failure, false), (22, failure, true),
    ];
    for (second, regression, expected) in polls {
        assert_eq!(rolls_back(second, regression), expected, "after {second} s");
    }
}
