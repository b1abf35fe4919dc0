//! The notice for a revision that is awaiting confirmation.

use lvsmesh_proto::v1::Trial;

pub(crate) fn rollback_notice(trial: &Trial) -> String {
    let Trial { revision, back_to, .. } = trial;
    let target = match back_to {
        0 => String::new(),
        back_to => format!(", to revision {back_to}"),
    };
    let remaining = format_remaining(trial.left_ms);
    format!(
        "revision {revision} will be rolled back in {remaining}{target}, unless you run `lvsctl confirm`\n"
    )
}

/// Formats a duration, such as `45 s`, `2 min 1 s` or `2 h 46 min`.
fn format_remaining(ms: u64) -> String {
    let seconds = ms.div_ceil(1000);
    match seconds {
        0..=90 => format!("{seconds} s"),
        91..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        _ => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rollback_notice_shows_remaining_time_and_confirm_command() {
        let notice = |left_ms, back_to| {
            rollback_notice(&Trial { revision: 12, back_to, left_ms, ..Trial::default() })
        };
        let text = notice(121_000, 11);
        assert_eq!(
            text,
            "revision 12 will be rolled back in 2 min 1 s, to revision 11, unless you run `lvsctl confirm`\n"
        );
        let first = "revision 12 will be rolled back in 90 s, unless you run `lvsctl confirm`\n";
        assert_eq!(notice(89_001, 0), first);
        assert_eq!(
            (format_remaining(0), format_remaining(10_000_000)),
            ("0 s".into(), "2 h 46 min".into())
        );
    }
}
