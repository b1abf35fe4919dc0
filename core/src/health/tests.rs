use std::time::Duration;

use super::*;
use crate::model::CheckKind;

const T0: Mono = Mono(1_000_000_000_000);
const SECOND: Duration = Duration::from_secs(1);

/// The reference deployment's settings: 6 s interval, 3 s timeout, retries 3 s apart.
fn tcp_check(retries: u32) -> model::Check {
    model::Check { retries, ..model::Check::new(CheckKind::Tcp) }
}

fn refused() -> Result<(), String> {
    Err("refused".to_owned())
}

/// Records one probe result and describes the resulting transition, or returns an empty string.
fn record_probe(check: &mut Check, result: Result<(), String>, now: Mono) -> String {
    let before = check.health();
    check.start();
    check.record(result, now);
    match (before, check.fault()) {
        (Health::Down, None) => "up".to_owned(),
        (Health::Unknown | Health::Up, Some(fault)) => format!("down: {fault}"),
        _ => String::new(),
    }
}

/// Feeds `results` (`.` success, `x` refused), each when its probe is due. Returns the time in seconds and the
/// transition of each probe.
fn run_probes(mut check: Check, results: &str) -> String {
    let mut lines = String::new();
    for result in results.chars() {
        let due = check.deadline().expect("no probe is under way");
        let transition =
            record_probe(&mut check, if result == '.' { Ok(()) } else { refused() }, due);
        lines += &format!("{}{transition} ", due.since(T0).as_secs());
    }
    lines.trim_end().to_owned()
}

#[test]
fn probe_schedule_matches_keepalived() {
    #[rustfmt::skip]
    let cases = [
        ("well",                            3, None,        "...",        "0 6 12"),
        ("one failure",                     3, None,        ".x..",       "0 6 9 15"),
        ("retries run out",                 3, None,        ".xxxx",      "0 6 9 12 15down: refused (4 probes in a row)"),
        ("a success in between",            3, None,        "xxx.xxxx",   "0 3 6 9 15 18 21 24down: refused (4 probes in a row)"),
        ("down is probed at the interval",  1, None,        "xxxx.",      "0 3down: refused (2 probes in a row) 9 15 21up"),
        ("no retries",                      0, None,        "x.x",        "0down: refused (1 probe in a row) 6up 12down: refused (1 probe in a row)"),
        ("a new leader knows it is down",   3, Some("off"), "xx.",        "0 6 12up"),
        ("unknown to up is no news",        3, None,        ".",          "0"),
    ];
    for (case, retries, known_fault, results, expected) in cases {
        let check = Check::new(tcp_check(retries).into(), known_fault, T0);
        assert_eq!(run_probes(check, results), expected, "{case}");
    }
}

#[test]
fn postponed_probe_does_not_change_health() {
    let mut check = Check::new(tcp_check(1).into(), None, T0);
    assert_eq!(record_probe(&mut check, refused(), T0), "");
    for _ in 0..9 {
        check.start();
        check.postpone(T0);
        assert_eq!(check.deadline(), Some(T0.after(3 * SECOND)));
    }
    assert_eq!(check.health(), Health::Unknown);
    assert_ne!(record_probe(&mut check, refused(), T0), "", "the failure before it counts");
}

#[test]
fn server_is_up_when_consecutive_successes_reach_rise_setting() {
    let settings = Arc::new(model::Check { rise: 3, ..tcp_check(0) });
    let mut check = Check::new(Arc::clone(&settings), Some("off"), T0);
    let results = [Ok(()), Ok(()), refused(), Ok(()), Ok(()), Ok(()), Ok(())];
    let lines = results.map(|result| record_probe(&mut check, result, T0));
    assert_eq!(lines, ["", "", "", "", "", "up", ""]);
    let mut new_check = Check::new(settings, None, T0);
    assert_eq!(record_probe(&mut new_check, Ok(()), T0), "");
    assert_eq!(new_check.health(), Health::Up, "it never was down");
}

#[test]
fn inherited_fault_is_kept_until_probe_fails_differently() {
    for (known_fault, expected) in [
        ("refused (4 probes in a row)", "refused (4 probes in a row)"),
        ("no answer (4 probes in a row)", "refused (1 probe in a row)"),
    ] {
        let mut check = Check::new(tcp_check(3).into(), Some(known_fault), T0);
        assert_eq!(check.fault(), Some(known_fault));
        assert_eq!(record_probe(&mut check, refused(), T0), "");
        assert_eq!(check.fault(), Some(expected));
        assert_eq!(record_probe(&mut check, Err("reset".into()), T0), "");
        assert_eq!(check.fault(), Some(expected), "a reason that comes once is none");
    }
}

#[test]
fn fault_is_updated_when_new_failure_reason_persists() {
    #[rustfmt::skip]
    let cases = [
        // retries  reason of each probe    final fault
        (1,         "aab",                  "a (2 probes in a row)"),
        (1,         "aabb",                 "b (2 probes in a row)"),
        (3,         "aaaabbb",              "a (4 probes in a row)"),
        (3,         "aaaabbbb",             "b (4 probes in a row)"),
        (0,         "abab",                 "a (1 probe in a row)"),
        (0,         "abbab",                "b (2 probes in a row)"),
        (1,         "aababcb",              "a (2 probes in a row)"),
    ];
    for (retries, reasons, expected) in cases {
        let mut check = Check::new(tcp_check(retries).into(), None, T0);
        for reason in reasons.chars() {
            let _transition = record_probe(&mut check, Err(reason.to_string()), T0);
        }
        assert_eq!(check.fault(), Some(expected), "{reasons}");
    }
}

#[test]
fn result_of_other_pools_probe_counts_only_if_it_confirms_current_state() {
    let later = T0.after(SECOND);
    let check = |known_fault| Check::new(tcp_check(0).into(), known_fault, T0);
    #[rustfmt::skip]
    let cases = [
        (None,        Ok(()),    Health::Up,      true),
        (None,        refused(), Health::Unknown, false),
        (Some("off"), Ok(()),    Health::Down,    false),
        (Some("off"), refused(), Health::Down,    true),
    ];
    for (known_fault, result, health, counts) in cases {
        let mut check = check(known_fault);
        check.record(result.clone(), later);
        let due = if counts { later.after(6 * SECOND) } else { T0 };
        assert_eq!(
            (check.health(), check.deadline()),
            (health, Some(due)),
            "{known_fault:?} {result:?}"
        );
    }
}
