//! The options and exit codes of imports that need more than their input.

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use super::{run_lvsctl, write_temp_file};

const INSTANCE: &str = "vrrp_instance V {\n interface eth0\n virtual_router_id 7\n \
    virtual_ipaddress {\n 192.0.2.1\n }\n}\n";
const SERVICE: &str = "virtual_server 192.0.2.1 80 {\n lb_kind DR\n protocol TCP\n real_server 192.0.2.3 80 {\n }\n}\n";

#[tokio::test]
async fn lost_service_fails_the_import_and_the_rest_is_printed() {
    let (_directory, path) =
        write_temp_file(&(INSTANCE.to_owned() + &SERVICE.replacen(" {", "", 1)));
    let imported =
        run_lvsctl(&["import", "keepalived", "--no-strict", "--report", "/dev/null", &path]).await;
    assert_eq!(imported.code, 1, "{}", imported.stderr);
    assert!(imported.stdout.contains("192.0.2.1"), "{}", imported.stdout);
    assert!(
        imported.stderr.starts_with("error: the document is incomplete")
            && imported.stderr.contains("virtual_server 192.0.2.1 80: missing `{`"),
        "{}",
        imported.stderr
    );
    assert_eq!(run_lvsctl(&["import", "keepalived", &path]).await.code, 1);
}

#[tokio::test]
async fn import_that_writes_nothing_or_loses_a_service_exits_with_1_by_default() {
    let (directory, unplaced) = write_temp_file(SERVICE);
    let out = directory.path().join("out");
    let empty =
        run_lvsctl(&["import", "keepalived", "--out", out.to_str().unwrap(), &unplaced]).await;
    assert_eq!((empty.code, out.exists()), (1, false), "{}", empty.stderr);

    let (_directory, rules) = write_temp_file("-A -t 192.0.2.1:80 -s rr\n-A -t nowhere -s rr\n");
    let partial = run_lvsctl(&["import", "ipvsadm", "--vip-interface", "eth0", &rules]).await;
    assert_eq!(partial.code, 1, "{}", partial.stderr);
    assert!(partial.stdout.contains("192.0.2.1"), "{}", partial.stdout);
}

#[tokio::test]
async fn routed_import_is_a_valid_document() {
    let (_directory, path) = write_temp_file(SERVICE);
    let imported =
        run_lvsctl(&["import", "keepalived", "--vip-routed", "--no-strict", &path]).await;
    assert_eq!(imported.code, 0, "{}", imported.stderr);
    assert!(imported.stdout.contains("attach: routed"), "{}", imported.stdout);
    let (_other_directory, document) = write_temp_file(&imported.stdout);
    let exported = run_lvsctl(&["export", "ipvsadm", "--file", &document]).await;
    assert!(exported.stdout.starts_with("-A -t 192.0.2.1:80 -s mh"), "{}", exported.stderr);

    let both = ["import", "keepalived", "--vip-routed", "--vip-interface", "eth0", &path];
    assert_eq!(run_lvsctl(&both).await.code, 2);
    let unplaced = ["import", "keepalived", "--vip-address", "192.0.2.1", &path];
    assert_eq!(run_lvsctl(&unplaced).await.code, 2);
}

#[tokio::test]
async fn marks_get_their_vip_from_an_option() {
    let (_directory, path) = write_temp_file("-A -f 7 -s wrr\n-a -f 7 -r 192.0.2.3:0 -g -w 1\n");
    let options = ["--vip-interface", "eth0", "--vip-address", "192.0.2.1"];
    let imported =
        run_lvsctl(&[&["import", "ipvsadm", path.as_str()][..], &options[..]].concat()).await;
    assert_eq!(imported.code, 0, "{}", imported.stderr);
    assert!(imported.stdout.contains("192.0.2.1"), "{}", imported.stdout);
}

#[tokio::test]
async fn ldirectord_file_is_recognized_by_both_importers() {
    let (_directory, path) =
        write_temp_file("quiescent=no\nvirtual = 192.0.2.1:443\n\treal=192.0.2.3:443 masq\n");
    for format in ["keepalived", "ipvsadm"] {
        let refused =
            run_lvsctl(&["import", format, "--no-strict", "--vip-interface", "eth0", &path]).await;
        assert_eq!((refused.code, refused.stdout.as_str()), (1, ""), "{}", refused.stderr);
        for expected in ["an ldirectord configuration", "`lvsctl import kernel`", "are lost"] {
            assert!(refused.stderr.contains(expected), "{}", refused.stderr);
        }
    }
}

#[tokio::test]
async fn bindto_without_an_output_directory_gets_a_hint() {
    let service = SERVICE.replace(".3 80 {\n", ".3 80 {\n TCP_CHECK {\n bindto 192.0.2.11\n }\n");
    let (_directory, path) = write_temp_file(&(INSTANCE.to_owned() + &service));
    let imported = run_lvsctl(&["import", "keepalived", &path]).await;
    assert_eq!(imported.code, 3, "{}", imported.stderr);
    assert!(imported.stderr.contains("`bindto` need an `agent.toml`"), "{}", imported.stderr);
}

/// Returns a configuration that tracks `command` as the user of this process, who owns the test's files.
fn tracking_conf(command: &str) -> String {
    let user = std::process::Command::new("id").arg("-un").output().expect("there is `id`").stdout;
    format!("vrrp_script S {{\n script \"{command}\"\n user {}}}\n", String::from_utf8_lossy(&user))
        + &INSTANCE.replace(" interface", " track_script {\n S\n }\n interface")
}

#[tokio::test]
async fn local_script_that_the_agent_would_refuse_fails_a_strict_import() {
    let (directory, script) = write_temp_file("#!/bin/sh\n");
    std::fs::set_permissions(&directory, Permissions::from_mode(0o755)).unwrap();
    let assert_import = async |command: &str, code, expected: &str| {
        let (_directory, path) = write_temp_file(&tracking_conf(command));
        let out = format!("{path}.out");
        let imported = run_lvsctl(&["import", "keepalived", "--out", &out, &path]).await;
        assert_eq!(imported.code, code, "{}", imported.stderr);
        assert!(imported.stderr.contains(expected), "{}", imported.stderr);
    };
    for (mode, wrapper, code, expected) in [
        (0o757, "", 3, "refuse track.script.s: other users can write"),
        (0o757, "timeout 1 ", 3, "other users can write"),
        (0o644, "", 3, "is not executable"),
        (0o755, "", 0, "tracked: s"),
    ] {
        std::fs::set_permissions(&script, Permissions::from_mode(mode)).unwrap();
        assert_import(&format!("{wrapper}{script}"), code, expected).await;
    }
    assert_import("/nowhere/check", 0, "cannot check some scripts on this machine: /nowhere").await;
    if std::fs::metadata(&script).unwrap().uid() == 0 {
        std::os::unix::fs::chown(&script, Some(1000), None).unwrap();
        assert_import(&script, 3, "belongs to another user").await;
    }
}

#[tokio::test]
async fn script_under_var_is_inspected() {
    let directory = tempfile::tempdir_in("/var/tmp").unwrap();
    std::fs::set_permissions(&directory, Permissions::from_mode(0o755)).unwrap();
    let script = directory.path().join("check.sh");
    let (_directory, path) =
        write_temp_file(&tracking_conf(&format!("/bin/sh {}", script.display())));
    for (content, code) in [("true\n", 0), ("systemctl stop keepalived\n", 3)] {
        std::fs::write(&script, content).unwrap();
        std::fs::set_permissions(&script, Permissions::from_mode(0o644)).unwrap();
        let out = directory.path().join(code.to_string()).display().to_string();
        let imported = run_lvsctl(&["import", "keepalived", "--out", &out, &path]).await;
        assert_eq!(imported.code, code, "{}", imported.stderr);
    }
}

#[tokio::test]
async fn label_that_keepalived_cannot_read_is_exported_as_a_note() {
    let (_directory, path) = write_temp_file(&INSTANCE.replace("2.1", "2.1 label eth0:1"));
    let document = run_lvsctl(&["import", "keepalived", &path]).await.stdout;
    for (label, is_kept) in [("eth0:1", true), ("a}", false)] {
        let (_directory, path) = write_temp_file(&document.replace("eth0:1", label));
        let exported = run_lvsctl(&["export", "keepalived", "--file", &path]).await;
        let output = exported.stdout + &exported.stderr;
        assert_eq!(output.contains("/32 label"), is_kept, "{output}");
        assert_eq!(output.contains("keepalived cannot read it"), !is_kept, "{output}");
    }
}

#[tokio::test]
async fn import_fails_if_tracking_is_written_nowhere_and_still_prints_the_document() {
    let (_directory, path) = write_temp_file(&tracking_conf("/nowhere/check"));
    let import = async |options: &[&str]| {
        run_lvsctl(&[&["import", "keepalived", path.as_str()][..], options].concat()).await
    };
    let accepted = import(&["--no-strict"]).await;
    assert_eq!(accepted.code, 0, "{}", accepted.stderr);
    let failed = import(&[]).await;
    assert_eq!((failed.code, &failed.stdout), (3, &accepted.stdout), "{}", failed.stderr);
    for expected in ["--out DIR", "add --no-strict"] {
        assert!(failed.stderr.contains(expected), "{}", failed.stderr);
    }
    assert_eq!(import(&["--out", &format!("{path}.out")]).await.code, 0);
}

#[tokio::test]
async fn inexact_import_fails_and_still_writes_its_files() {
    let (directory, path) =
        write_temp_file(&INSTANCE.replace(" interface", " frob {\n }\n interface"));
    let out = directory.path().join("out");
    let imported =
        run_lvsctl(&["import", "keepalived", "--out", out.to_str().unwrap(), &path]).await;
    assert_eq!(imported.code, 3, "{}", imported.stderr);
    assert!(out.join("imported.yaml").exists() && out.join("report.txt").exists());
}

#[tokio::test]
async fn export_fails_if_it_omits_a_service_and_still_prints_the_rest() {
    let (_directory, path) = write_temp_file(
        "fleet: { name: blue }
vips: [{ name: web, interface: eth0, addresses: [192.0.2.1], vrrp: { vrid: 7 }, trial: true }]
pools:
  - { name: listed, check: none, real_servers: [{ address: 192.0.2.3, port: 80 }] }
  - { name: found, discovery: { consul: { service: shop } } }
services:
  - { name: http, vip: web, port: 80, pool: listed }
  - { name: shop, vip: web, port: 81, pool: found }
",
    );
    for format in ["keepalived", "ipvsadm"] {
        let accepted = run_lvsctl(&["export", format, "--no-strict", "--file", &path]).await;
        assert_eq!(accepted.code, 0, "{}", accepted.stderr);
        assert!(accepted.stdout.contains("192.0.2.3"), "{}", accepted.stdout);
        let failed = run_lvsctl(&["export", format, "--file", &path]).await;
        assert_eq!((failed.code, failed.stdout), (3, accepted.stdout), "{}", failed.stderr);
        assert!(failed.stderr.contains("these services: shop\n"), "{}", failed.stderr);
    }
}
