use std::assert_matches;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;

use super::*;
use crate::config::Config;

/// Starts a runner with `config`, in which `DIR` is replaced by a temporary directory. The script `DIR/say` prints its
/// arguments to standard error and fails.
async fn start_runner(config: &str) -> (TempDir, Runner) {
    let directory = tempfile::tempdir().unwrap();
    let (path, script) = (directory.path().join("agent.toml"), directory.path().join("say"));
    fs::write(&script, "#!/bin/sh\nprintf '<%s>' \"$@\" >&2; exit 3\n").unwrap();
    let config =
        format!("run_dir = 'DIR'\n{config}").replace("DIR", &directory.path().to_string_lossy());
    fs::write(&path, config).unwrap();
    for file in [directory.path(), &path, &script] {
        fs::set_permissions(file, Permissions::from_mode(0o755)).unwrap();
    }
    tokio::spawn(async move { serve(&path).await.unwrap() });
    let runner = Runner::in_run_dir(directory.path());
    assert_eq!(runner.fault().await, None);
    (directory, runner)
}

fn notify_request(name: &str, state: &str) -> Request {
    Request::Notify { name: name.into(), state: state.into(), priority: 90 }
}

const SCRIPTS: &str = "
checks.script.db.command = ['DIR/say', '-h{address}', 'a b', '{port}']
notify.instances.web = 'VI 1;x'
notify.script.up = { vip = 'web', on = ['master'], command = ['DIR/say', '{instance}', '{state}', '{priority}'] }";

#[tokio::test]
async fn failure_report_shows_stderr_with_substituted_placeholders() {
    let (_directory, runner) = start_runner(SCRIPTS).await;
    let check = Request::Check { name: "db".into(), real_server: "[::1]:3306".parse().unwrap() };
    assert_eq!(runner.run(&check).await.unwrap().report, "exit status: 3: <-h::1><a b><3306>");
    let exit = runner.run(&notify_request("up", "MASTER")).await.unwrap();
    assert_eq!(exit.report, "exit status: 3: <VI 1;x><MASTER><90>");
}

#[tokio::test]
async fn notify_result_is_unknown_only_if_runner_stops_after_reading_request() {
    let (_directory, runner) = start_runner(SCRIPTS).await;
    assert_matches!(runner.run_notify_script("up", "MASTER", 90).await, Some(Err(_)));

    let directory = tempfile::tempdir().unwrap();
    let listener = tokio::net::UnixListener::bind(protocol::socket_path(directory.path())).unwrap();
    tokio::spawn(async move {
        protocol::receive::<Request>(&mut listener.accept().await.unwrap().0).await.unwrap();
        listener.accept().await.unwrap().0.readable().await.unwrap();
    });
    let runner = Runner::in_run_dir(directory.path());
    assert_eq!(runner.run_notify_script("up", "MASTER", 90).await, None);
    assert_matches!(runner.run_notify_script("up", "MASTER", 90).await, Some(Err(_)));
}

#[tokio::test]
async fn script_is_refused_when_not_configured_for_request_kind_or_state() {
    let (directory, runner) = start_runner(SCRIPTS).await;
    let socket = fs::metadata(directory.path().join("scripts.sock")).unwrap();
    assert_eq!(socket.permissions().mode() & 0o777, 0o600);
    for (request, expected) in [
        (Request::Track { name: "up".into() }, "agent.toml has no track.script.up"),
        (notify_request("db", "MASTER"), "agent.toml has no notify.script.db"),
        (
            notify_request("up", "BACKUP; id"),
            "notify.script.up is not configured to run in the state \"BACKUP; id\"",
        ),
    ] {
        assert_eq!(runner.run(&request).await.unwrap_err().to_string(), expected);
    }
}

#[tokio::test]
async fn files_writable_by_other_users_are_rejected() {
    let (directory, runner) = start_runner(SCRIPTS).await;
    for file in [directory.path().join("say"), directory.path().to_owned()] {
        fs::set_permissions(&file, Permissions::from_mode(0o757)).unwrap();
        let expected = format!("other users can write {};", file.display());
        assert!(
            runner
                .run(&notify_request("up", "MASTER"))
                .await
                .unwrap_err()
                .to_string()
                .contains(&expected)
        );
        assert!(runner.fault().await.unwrap().contains(&expected));
        fs::set_permissions(&file, Permissions::from_mode(0o755)).unwrap();
    }
    let config = directory.path().join("agent.toml");
    fs::set_permissions(&config, Permissions::from_mode(0o646)).unwrap();
    assert!(serve(&config).await.unwrap_err().to_string().starts_with("other users can write"));
}

#[tokio::test]
async fn runner_kills_cancelled_script_but_not_daemon_of_finished_script() {
    let (directory, runner) = start_runner(
        "track.script.daemon = { user = 'root', command = ['sh', '-c', '(sleep 1; echo late; touch DIR/lives) &'] }
         track.script.hangs = { user = 'root', command = ['sh', '-c', 'sleep 0.9; touch DIR/hung'] }",
    )
    .await;
    let hangs = Request::Track { name: "hangs".into() };
    assert!(tokio::time::timeout(Duration::from_millis(100), runner.run(&hangs)).await.is_err());
    assert_eq!(runner.run(&Request::Track { name: "daemon".into() }).await.unwrap().code, Some(0));
    let wait_for_daemon = async {
        while !directory.path().join("lives").exists() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), wait_for_daemon).await.unwrap();
    assert!(!directory.path().join("hung").exists());
}

#[test]
fn placeholder_in_shell_text_or_program_path_is_rejected() {
    let fault = |command: &str| {
        let text = format!(
            "name = 'a'\nroles = ['director']\naddresses = ['10.0.0.1']\nchecks.script.a.command = {command}"
        );
        Config::read(&text).err().map(|faults| faults[0].message.clone())
    };
    assert!(
        fault("['timeout', '1', '/bin/sh', '-ec', 'nc {address}']")
            .unwrap()
            .contains("shell command string")
    );
    assert!(fault("['/opt/{port}']").unwrap().contains("program's path"));
    assert!(fault("['nc', '{state}']").unwrap().contains("not available"));
    assert_eq!(fault("['sh', '-c', 'nc $1', 'sh', '{address}']"), None);
    assert_eq!(fault("['ping', '-c', '1', '{address}']"), None);
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Returns why a track script with `command` is rejected, or an empty string. `DIR` stands for `directory` in the
/// command and the result.
fn rejection_reason(directory: &Path, command: &str) -> String {
    let (config, dir) = (directory.join("other.toml"), directory.to_str().unwrap());
    fs::write(
        &config,
        format!("track.script.a = {{ user = 'root', command = {} }}", command.replace("DIR", dir)),
    )
    .unwrap();
    chmod(&config, 0o644);
    config_errors(&config).concat().replace(dir, "DIR")
}

#[tokio::test]
async fn writable_file_is_rejected_only_when_command_would_execute_it() {
    let (directory, _runner) = start_runner(SCRIPTS).await;
    let dir = directory.path();
    for (name, text) in [
        ("python3.11", String::new()),
        ("perl", String::new()),
        ("safe", String::new()),
        ("via", format!("#!{}/say\n", dir.display())),
    ] {
        fs::write(dir.join(name), text).unwrap();
        chmod(&dir.join(name), 0o755);
    }
    for (command, executes) in [
        ("['DIR/python3.11', '-Wonce', 'DIR/say']", true),
        ("['DIR/perl', '-Mfeature', 'DIR/say']", true),
        ("['sh', '-e', 'DIR/say']", true),
        ("['timeout', '5', 'env', 'A=b', 'DIR/say']", true),
        ("['sh', '-c', 'DIR/say || exit 1']", true),
        ("['sh', '-ec', 'true;if ! A=b \"DIR/say\">/dev/null; then exit 1; fi']", true),
        ("['sh', '-c', '. DIR/say']", true),
        ("['DIR/via']", true),
        ("['DIR/python3.11', 'DIR/safe', 'DIR/say']", false),
        ("['DIR/perl', '-ne', 'exit', 'DIR/say']", false),
        ("['timeout', '5', 'cat', 'DIR/say']", false),
        ("['sh', '-c', 'kill -0 $(cat DIR/say) >DIR/say; echo \"a; DIR/say\"']", false),
    ] {
        chmod(&dir.join("say"), 0o755);
        assert_eq!(rejection_reason(dir, command), "", "{command}");
        chmod(&dir.join("say"), 0o757);
        assert_eq!(
            rejection_reason(dir, command).contains("other users can write DIR/say"),
            executes,
            "{command}"
        );
    }
    chmod(dir, 0o700);
    assert_eq!(rejection_reason(dir, "['DIR/perl', 'DIR/say']"), "", "nobody else can reach it");
}

#[tokio::test]
async fn script_is_rejected_when_writable_through_symlink_chain_or_acl() {
    let (directory, _runner) = start_runner(SCRIPTS).await;
    let dir = directory.path();
    fs::create_dir(dir.join("shared")).unwrap();
    symlink("../say", dir.join("shared/second")).unwrap();
    symlink(dir.join("shared/second"), dir.join("first")).unwrap();
    chmod(&dir.join("shared"), 0o777);
    assert!(rejection_reason(dir, "['DIR/first']").contains("other users can write DIR/shared"));
    chmod(&dir.join("shared"), 0o755);
    assert_eq!(rejection_reason(dir, "['DIR/first']"), "");

    for (user, is_rejected) in [(0, false), (54321, true)] {
        // Owner, one user, group, mask, others.
        let entries: [(u16, u16, u32); 5] =
            [(1, 7, 0), (2, 7, user), (4, 5, 0), (0x10, 7, 0), (0x20, 5, 0)];
        let entries = entries.map(|(tag, mode, id)| {
            [&tag.to_le_bytes()[..], &mode.to_le_bytes(), &id.to_le_bytes()].concat()
        });
        let acl = [vec![2, 0, 0, 0], entries.concat()].concat();
        rustix::fs::setxattr(
            dir.join("say"),
            "system.posix_acl_access",
            &acl,
            rustix::fs::XattrFlags::empty(),
        )
        .unwrap();
        assert_eq!(
            rejection_reason(dir, "['env', 'DIR/say']").contains("other users can write DIR/say"),
            is_rejected
        );
    }
}

#[tokio::test]
async fn rejected_configuration_is_loaded_after_repair() {
    let (directory, runner) = start_runner(SCRIPTS).await;
    let config = directory.path().join("agent.toml");
    fs::write(
        &config,
        fs::read_to_string(&config).unwrap() + "\ntrack.script.new.command = ['true']",
    )
    .unwrap();
    let request = Request::Track { name: "new".into() };
    assert!(runner.run(&request).await.is_err(), "saving the file applies nothing");
    chmod(directory.path(), 0o757);
    assert!(runner.request_config_reload().await.unwrap_err().contains("other users can write"));
    runner.report_agent_started().await;
    assert!(runner.run(&request).await.is_err());
    chmod(directory.path(), 0o755);
    assert_eq!(runner.run(&request).await.unwrap().code, Some(0));
}
