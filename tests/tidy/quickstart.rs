//! The output of `deploy/quickstart` while it waits and when it fails.

use super::runner::run_script;

#[test]
fn quickstart_prints_progress_during_silence_until_its_shell_starts() {
    let script = r#". "$0/tests/steps"
        say() { echo "$*"; touch ticked; }
        { printf 'one '; until [ -e ticked ]; do sleep 0.05; done; printf 'line\nshell\n'; sleep 0.5; printf '? '; } |
          keep_alive 0.1 shell"#;
    let (code, output) = run_script(&[], script);
    assert_eq!(code, Some(0), "{output}");
    assert!(output.starts_with("  still working\n"), "{output}");
    assert!(output.contains("\none line\n") && output.ends_with("shell\n? "), "{output}");
}

#[test]
fn quickstart_prints_log_tail_and_log_path_when_install_fails() {
    let script = r#"mkdir deploy tests bin; cp "$0/deploy/quickstart" deploy; cp "$0/tests/steps" tests
        install failing tests/install; install root bin/id; install root bin/cargo
        PATH=$PWD/bin:$PATH deploy/quickstart || echo "exit $?"; wc -l <target/quickstart/install.log"#;
    for (logged, printed) in [(70, "65\n66\n67\n68\n69\n70\n"), (0, "")] {
        let failing = format!("seq {logged} >&2; exit 100");
        let (_, output) = run_script(&[("failing", &failing), ("root", "echo 0")], script);
        assert!(output.starts_with(&format!("{printed}quickstart: cannot install")), "{output}");
        assert!(output.ends_with(&format!("/target/quickstart\nexit 1\n{logged}\n")), "{output}");
    }
}
