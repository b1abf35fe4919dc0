//! Secrets stay out of logs, events, traces and bundles, and control characters in untrusted text are escaped.

use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, Topology};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::eventually;
use lvsmesh_tests::fleet::Fleet;

/// Returns a document with `marker` in every field that may hold a secret. Every check, source and webhook in it fails.
fn document_with_secrets(fleet: &Fleet, marker: &str) -> String {
    let (address, secrets) = (CLIENT.1, fleet.lab.directory("secrets"));
    let file = secrets.join("token").display().to_string();
    let url_file = secrets.join("url").display().to_string();
    std::fs::write(&file, marker).expect("the lab's directory is writable");
    std::fs::write(&url_file, format!("http://{address}:2/{marker}")).expect("the same");
    let quick = "interval: 500ms, retries: 0";
    let server = format!("real_servers: [{{ address: {address}, port: 1 }}]");
    let pools_and_services = format!(
        "pools:
  - {{ name: page, {server}, check: {{ kind: http, path: '/up?key={marker}', body: {marker}, headers: [{{ name: X-Key, value: {marker} }}, {{ name: X-File, value_file: {file} }}], {quick} }} }}
  - {{ name: datagram, {server}, check: {{ kind: udp, payload: {marker}, reply: {marker}, {quick} }} }}
  - {{ name: listed, discovery: {{ http: {{ url: 'http://{address}:1/sd?key={marker}', token_file: {file}, interval: 500ms }} }} }}
  - {{ name: keys, discovery: {{ etcd: {{ prefix: /web/, endpoints: ['http://{address}:1'], user: lvs, password_file: {file} }} }} }}
"
    );
    let mut document = Document { pools_and_services, vrrp_version: 2, ..Document::vip_only() };
    document.extra_fleet_keys += &format!(
        ", notifications: {{ webhooks: [{{ url: 'http://{address}:1/{marker}', token_file: {file} }}, {{ url_file: {url_file} }}] }}"
    );
    document.to_yaml().replace("pass: \"1111\"", &format!("pass: {marker}"))
}

#[test]
fn secrets_of_any_revision_appear_in_no_log_event_trace_or_bundle() {
    let fleet = Fleet::start();
    let ctl = &fleet.ctl;
    for marker in ["abbaabba", "cddccddc"] {
        let _applied =
            ctl.apply(&document_with_secrets(&fleet, marker), &["-m", "failed"]).expect_success();
        let failures = [
            "pool page is down",
            "pool datagram is down",
            "pool listed is failing",
            "pool keys is failing",
            ":1 are failing",
            "/url are failing",
        ];
        eventually("everything has failed", Duration::from_secs(60), || {
            let events = ctl.run(&["events", "-n", "0"]).out;
            failures.iter().all(|failure| events.contains(failure)).then_some(())
        });
    }
    let _drained =
        ctl.run(&["drain", &CLIENT.1.to_string(), "-m", "first line\neffeeffe"]).expect_success();
    let file = fleet.lab.root_directory().join("bundle.tar.gz").display().to_string();
    let _made = ctl.run(&["debug", "bundle", "-f", &file]).expect_success();
    let bundle = Command::new("tar").args(["-xzOf", &file]).output().expect("tar runs").stdout;
    let bundle = String::from_utf8_lossy(&bundle).into_owned();
    assert!(bundle.contains("check.path") && !bundle.contains("effeeffe"), "{bundle}");

    let commands = [
        &["events", "-n", "0", "-o", "json"][..],
        &["status", "-o", "json"],
        &["trace", "-o", "json"],
    ];
    let mut outputs: Vec<String> = commands.iter().map(|command| ctl.run(command).out).collect();
    outputs.extend(fleet.node_names().iter().map(|name| fleet.agent(name).read_log()));
    for text in outputs.iter().chain([&bundle]) {
        assert!(!text.is_empty());
        let leak = text.lines().find(|line| line.contains("abbaabba") || line.contains("cddccddc"));
        assert_eq!(leak, None);
    }
}

#[test]
fn control_characters_are_escaped_and_a_removed_node_gets_no_fleet_state() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let ctl = cluster.ctl(LVS_1.0);
    let file = cluster.lab.root_directory().join("targets.json");
    std::fs::write(&file, r#"[{"targets": ["10.9.0.1:80"], "\u001b[31m\nforged": 1}]"#)
        .expect("the lab's directory is writable");
    let pools_and_services = format!(
        "pools: [{{ name: web, discovery: {{ file: {{ path: {} }} }} }}]\n",
        file.display()
    );
    let _applied = ctl
        .apply(
            &Document { pools_and_services, ..cluster.document() }.to_yaml(),
            &["-m", "\x1b[31m"],
        )
        .expect_success();
    cluster.wait_for_status(LVS_1.0, "the key is named", |status| {
        status.all_warnings().contains("forged")
    });
    let _drained = ctl.run(&["drain", "10.9.0.1", "-m", "\x1b[31m\nforged"]).expect_success();
    let printed =
        [&["status", "-o", "wide"][..], &["history"], &["events"]].map(|it| ctl.run(it).out);
    for text in printed.iter().chain([&cluster.agents[LVS_1.0].read_log()]) {
        assert!(text.contains("[31m") && !text.contains('\x1b'), "{text}");
        assert!(!text.lines().any(|line| line.starts_with("forged")), "{text}");
    }

    let _removed = ctl.run(&["node", "remove", RS_1.0, "--yes"]).expect_success();
    cluster.wait_for_status(RS_1.0, "the others tell it nothing", |status| {
        status.vips.iter().all(|vip| vip.holder.is_empty())
            && status.node(LVS_2.0).is_some_and(|it| it.revision == 0)
    });
}
