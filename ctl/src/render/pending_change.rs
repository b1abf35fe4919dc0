//! A change that is taken back unless somebody confirms it.

use lvsmesh_proto::v1::Trial;

/// One line.
pub(crate) fn line(trial: &Trial) -> String {
    let Trial { revision, back_to, .. } = trial;
    let back = match back_to {
        0 => String::new(),
        back_to => format!(", to revision {back_to}"),
    };
    let left = span(trial.left_ms);
    format!(
        "revision {revision} will be rolled back in {left}{back}, unless you run `lvsctl confirm`\n"
    )
}

/// As people count: `45 s`, `3 min`, `2 h`.
fn span(ms: u64) -> String {
    let seconds = ms.div_ceil(1000);
    match seconds {
        0..=90 => format!("{seconds} s"),
        91..=7200 => format!("{} min", seconds.div_ceil(60)),
        _ => format!("{} h", seconds.div_ceil(3600)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trial_says_how_long_there_is_and_what_to_do() {
        let trial =
            |left_ms, back_to| line(&Trial { revision: 12, back_to, left_ms, ..Trial::default() });
        let told = trial(179_200, 11);
        assert_eq!(
            told,
            "revision 12 will be rolled back in 3 min, to revision 11, unless you run `lvsctl confirm`\n"
        );
        let first = "revision 12 will be rolled back in 90 s, unless you run `lvsctl confirm`\n";
        assert_eq!(trial(89_001, 0), first);
        assert_eq!((span(0), span(10_000_000)), ("0 s".into(), "3 h".into()));
    }
}
