use std::sync::Arc;

use super::*;
use crate::model::Document;

fn trial(index: u64, left_s: u64) -> Trial {
    Trial {
        author: "operator/ann".into(),
        back_to: 1,
        before: Arc::new(Document::default()),
        within_ms: 100_000,
        left_ms: left_s * 1000,
        index,
        unix_ms: 0,
        well: vec!["web".into()],
    }
}

fn at(second: u64) -> Mono {
    Mono(0).after(Duration::from_secs(second))
}

#[test]
fn time_goes_on_where_the_log_says_and_ends_once() {
    let mut countdown = Countdown::default();
    let over = || Some(Due::Back("it was not confirmed within 100s".into()));
    #[rustfmt::skip]
    let looks = [
        // s    entry, left     due
        (1000,  (7, 100),       None),
        (1004,  (7, 100),       None),
        (1005,  (7, 100),       Some(Due::Say(95_000))),
        // Not committed: it is said again.
        (1006,  (7, 100),       Some(Due::Say(94_000))),
        (1007,  (8, 94),        None),
        (1012,  (8, 94),        Some(Due::Say(89_000))),
        // This node was cut off from the log, and goes by its own clock.
        (1100,  (8, 94),        Some(Due::Say(1000))),
        (1101,  (8, 94),        over()),
        (1102,  (8, 94),        over()),
        // Somebody put the end off.
        (1103,  (9, 100),       None),
    ];
    for (second, (index, left), expected) in looks {
        let due = countdown.look(at(second), Some(&trial(index, left)), None);
        assert_eq!(due, expected, "after {second} s");
    }
    // An agent that has just been started knows what the log said last.
    assert_eq!(Countdown::default().look(at(5), Some(&trial(9, 0)), None), over());
    assert_eq!(countdown.look(at(9999), None, None), None);
}

#[test]
fn a_service_that_lacks_real_servers_for_some_time_ends_a_trial_early() {
    let mut countdown = Countdown::default();
    let mut look = |second, shortage| {
        let due = countdown.look(at(second), Some(&trial(second, 100)), shortage);
        matches!(due, Some(Due::Back(_)))
    };
    let short = Some("service web has no real server that gets traffic");
    #[rustfmt::skip]
    let looks = [
        (1, short, false), (10, short, false),
        // It recovers, and the next time counts from its own beginning.
        (10, None, false), (12, short, false), (21, short, false), (22, short, true),
    ];
    for (second, shortage, back) in looks {
        assert_eq!(look(second, shortage), back, "after {second} s");
    }
}
