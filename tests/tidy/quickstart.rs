//! Where `deploy/quickstart` runs its parts, and its output while it waits and when it fails.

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
    let script = r#"mkdir deploy tests bin; cp "$0/deploy/quickstart" deploy; cp -r "$0"/tests/{steps,sudo} tests
        install failing tests/install; install root bin/id; install root bin/cargo
        PATH=$PWD/bin:$PATH deploy/quickstart || echo "exit $?"; wc -l <target/quickstart/install.log"#;
    for (logged, printed) in [(70, "65\n66\n67\n68\n69\n70\n"), (0, "")] {
        let failing = format!("seq {logged} >&2; exit 100");
        let (_, output) = run_script(&[("failing", &failing), ("root", "echo 0")], script);
        assert!(output.starts_with(&format!("{printed}quickstart: cannot install")), "{output}");
        assert!(output.ends_with(&format!("/target/quickstart\nexit 1\n{logged}\n")), "{output}");
    }
}

/// Runs the quickstart on a host that the shell functions in `host` describe, with `provide` as the set-up of the
/// virtual machine. That set-up begins only once the build runs, and the build takes `build_seconds`.
///
/// Returns the output, whose last line has the exit code and what was built, booted and shown.
fn run_on(host: &str, provide: &str, build_seconds: u32) -> String {
    let script = r#"mkdir -p deploy tests/{runner,vm} bin target/debug; touch events
        cp "$0/deploy/quickstart" deploy; cp -r "$0"/tests/{steps,sudo} tests; cat host >>tests/steps
        install /dev/null tests/install; install provide tests/runner; install boot tests/vm
        install cargo bin; ln -s /bin/false bin/sudo; install demo target/debug/quickstart
        code=0; PATH=$PWD/bin:$PATH deploy/quickstart || code=$?; echo $code $(cat events)"#;
    let cargo = format!(
        r#"#!/bin/sh
        [ $1 != build ] || {{ touch building; for _ in $(seq {build_seconds}); do sleep 1; done; echo built >>events; }}
        echo '{{"target_directory":"target"}}'"#
    );
    let provide = format!(
        "timeout 60 sh -c 'until [ -e building ]; do sleep 0.1; done' || exit 1; {provide}"
    );
    let files = [
        ("host", host),
        ("provide", &provide),
        ("cargo", &cargo),
        ("boot", "#!/bin/sh\necho booted >>events; shift 3; exec $*"),
        ("demo", "#!/bin/sh\necho ${1:-pages} >>events"),
    ];
    run_script(&files, script).1
}

#[test]
fn quickstart_runs_what_the_host_allows_and_stops_the_build_if_nothing_can_work() {
    let machine = "has_ipvs() { true; }; namespace_obstacle() { false; }";
    let without_ipvs = "has_ipvs() { false; }; namespace_obstacle() { false; }";
    let container = "has_ipvs() { true; }; namespace_obstacle() { echo no CAP_SYS_ADMIN; }";
    let no_kernel = "echo no kernel package; exit 3";
    for (host, provide, message, events) in [
        (machine, "exit 1", "", "0 built --failover pages"),
        (without_ipvs, "echo emulated", "has no IPVS", "0 built --failover booted pages"),
        (container, "echo emulated", "CAP_SYS_ADMIN", "0 built booted --failover booted pages"),
        (without_ipvs, no_kernel, "modprobe ip_vs", "1 built --failover"),
        (container, no_kernel, "quickstart: no CAP_SYS_ADMIN", "1"),
        (without_ipvs, "exit 100", "cannot download", "1"),
    ] {
        let build_seconds = if events.contains("built") { 0 } else { 60 };
        let output = run_on(host, provide, build_seconds);
        assert!(output.contains(message), "{output}");
        assert_eq!(output.lines().last(), Some(events), "{output}");
    }
}

#[test]
fn quickstart_warns_of_little_memory_and_still_builds() {
    for (megabytes, is_warned) in [("1900", true), ("3000", false), ("", false)] {
        let host = format!(
            "has_ipvs() {{ true; }}; namespace_obstacle() {{ false; }}; available_memory() {{ echo {megabytes}; }}"
        );
        let output = run_on(&host, "exit 1", 0);
        assert_eq!(output.contains("needs about 3 GB of memory, but only"), is_warned, "{output}");
        assert_eq!(output.lines().last(), Some("0 built --failover pages"), "{output}");
    }
}

#[test]
fn available_memory_respects_the_limit_of_a_container() {
    let script = r#"mkdir -p proc sys/fs/cgroup; mv meminfo proc; mv memory.max sys/fs/cgroup
        . "$0/tests/steps"; available_memory ."#;
    let meminfo = "MemTotal: 16000000 kB\nMemAvailable: 8000000 kB\n";
    for (limit, megabytes) in [("max\n", "8192\n"), ("2147483648\n", "2147\n")] {
        let files = [("meminfo", meminfo), ("memory.max", limit)];
        assert_eq!(run_script(&files, script).1, megabytes);
    }
}
