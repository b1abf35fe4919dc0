//! Keeps what a script has printed off connections without TLS, because it may contain a password.
//!
//! A script's failure is described as `STATUS: OUTPUT`, on one line. That text becomes the end of other reasons, also
//! in stored events and on nodes of other releases. It is therefore recognized where it leaves the machine.

/// How the standard library begins the description of an exit status. A number follows.
const STATUS_PREFIXES: [&str; 2] = ["exit status: ", "signal: "];
const SEPARATOR: &str = ": ";

/// Describes how a script has ended. `status` is its formatted `ExitStatus`, and `output` has no line breaks.
#[must_use]
pub fn describe_exit(status: &str, output: &[&str]) -> String {
    let output = output.iter().copied().filter(|line| !line.is_empty());
    Vec::from_iter(std::iter::once(status).chain(output)).join(SEPARATOR)
}

/// Ends each line of `text` that contains a result of [`describe_exit`] after the script's status.
#[must_use]
pub fn without_script_output(text: &str) -> String {
    let lines = text.split('\n').map(|line| line_without_output(line).unwrap_or(line));
    Vec::from_iter(lines).join("\n")
}

/// Returns `None` if `line` has no output of a script.
fn line_without_output(line: &str) -> Option<&str> {
    let prefixes = STATUS_PREFIXES.iter().flat_map(|prefix| line.match_indices(prefix));
    let status_end = |(start, prefix): (usize, &str)| {
        let number_start = start + prefix.len();
        let rest = line.get(number_start..)?;
        let length = rest.find(SEPARATOR)?;
        rest.starts_with(|it: char| it.is_ascii_digit()).then_some(number_start + length)
    };
    line.get(..prefixes.filter_map(status_end).min()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_and_status_remain_of_any_failure() {
        for status in ["exit status: 1", "signal: 9 (SIGKILL)", "signal: 6 (SIGABRT) (core dumped)"]
        {
            for output in [["", ""], ["hunter2", ""], ["", "ü: exit status: 2: hunter2"]] {
                let text =
                    format!("a tracked program fails: `db`: {}", describe_exit(status, &output));
                let expected = format!("a tracked program fails: `db`: {status}");
                assert_eq!(without_script_output(&text), expected);
            }
        }
    }

    #[test]
    fn other_lines_are_unchanged() {
        let others =
            "no `haproxy` process is running: signal: lost: again\n\nHTTP status: 503: busy\n";
        let text = format!("exit status: 1: a\n{others}exit status: 2: b\n");
        assert_eq!(
            without_script_output(&text),
            format!("exit status: 1\n{others}exit status: 2\n")
        );
    }
}
