//! A list far beyond its limit is refused without quadratic work.

use tokio::process::Command;

use crate::{DOCUMENT, run_command, write_temp_file};

/// An unoptimised build needs about 2 s of CPU time for one pass over a list, and a minute to compare all pairs.
const CPU_LIMIT_SECONDS: u32 = 20;

#[tokio::test]
async fn oversized_list_is_refused_in_linear_time() {
    let names = (0..100_000).map(|index| format!("n{index}")).collect::<Vec<_>>().join(", ");
    for (key, added) in [
        ("interface: eth0", format!("directors: [{names}]")),
        ("name: blue", format!("publish: [{{consul: {{tags: [{names}]}}}}]")),
    ] {
        let (_directory, path) =
            write_temp_file(&DOCUMENT.replace(key, &format!("{key}, {added}")));
        let script = format!(r#"ulimit -t {CPU_LIMIT_SECONDS}; "$0" lint -f "$1"; exit $?"#);
        let mut command = Command::new("sh");
        command.args(["-c", &script, env!("CARGO_BIN_EXE_lvsctl"), &path]);
        let output = run_command(command).await;
        assert!(output.stderr.contains("100000 items: expected at most 1000"), "{}", output.stderr);
    }
}
