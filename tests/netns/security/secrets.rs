//! Secrets stay out of every output and off the wire, and control characters in untrusted text are escaped.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use lvsmesh_common::text::{self, Text};
use lvsmesh_core::document::secrets::{NOT_COMPARED, SENSITIVE_KEYS, Sensitivity};
use lvsmesh_core::document::{DOCUMENT, Object, Value};
use lvsmesh_tests::cluster::{Cluster, Topology};
use lvsmesh_tests::ctl::{CtlOutput, Lvsctl};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::eventually;
use lvsmesh_tests::fleet::{Fleet, Options, reference_lab};
use lvsmesh_tests::lab::Node;
use lvsmesh_tests::peers::OtlpReceiver;
use socket2::{Domain, Protocol, Socket, Type};

/// The secret of the first revision, of the later ones, of a `set` command, and of a file that is only planned.
const SECRETS: [&str; 4] = ["abbaabba", "cddccddc", "ghhgghhg", "ijjiijji"];

/// What a failing tracked script prints. Operators may read it, but only inside TLS.
const SCRIPT_SECRET: &str = "kllkkllk";

/// The port of every server in the document. Nothing listens on it.
const CLOSED_PORT: u16 = 1;

const OTLP_PORT: u16 = 4317;

/// Returns a document with `marker` in every field that may hold a secret. Every check, source and webhook in it fails.
fn document_with_secrets(fleet: &Fleet, marker: &str) -> String {
    let (address, secrets) = (CLIENT.1, fleet.lab.directory("secrets"));
    let file = secrets.join("token").display().to_string();
    let url_file = secrets.join("url").display().to_string();
    std::fs::write(&file, marker).expect("the lab's directory is writable");
    std::fs::write(&url_file, format!("http://{address}:2/{marker}")).expect("the same");
    let quick = "interval: 500ms, retries: 0";
    let server = format!("real_servers: [{{ address: {address}, port: {CLOSED_PORT} }}]");
    let url = format!("http://{address}:{CLOSED_PORT}/{marker}");
    let login = format!("user: {marker}, password_file: {file}");
    let etcd = format!("etcd: {{ prefix: /web/, endpoints: ['{url}'], {login} }}");
    let pools_and_services = format!(
        "pools:
  - {{ name: page, {server}, check: {{ kind: http, path: '/up?key={marker}', body: {marker}, headers: [{{ name: X-Key, value: {marker} }}, {{ name: X-File, value_file: {file} }}], {quick} }} }}
  - {{ name: datagram, {server}, check: {{ kind: udp, payload: {marker}, reply: {marker}, {quick} }} }}
  - {{ name: listed, discovery: {{ http: {{ url: '{url}?key={marker}', token_file: {file}, interval: 500ms }} }} }}
  - {{ name: keys, discovery: {{ {etcd} }} }}
  - {{ name: consul, discovery: {{ consul: {{ service: web, url: '{url}', token_file: {file} }} }} }}
  - {{ name: nacos, discovery: {{ nacos: {{ service: web, url: '{url}', {login} }} }} }}
  - {{ name: slices, discovery: {{ kubernetes: {{ service: web, url: '{url}', token_file: {file} }} }} }}
"
    );
    let mut document = Document { pools_and_services, vrrp_version: 2, ..Document::vip_only() };
    let mail = format!("to: [a@b], from: c@d, server: '{address}:3', tls: starttls, {login}");
    let webhooks = format!("{{ url: '{url}', token_file: {file} }}, {{ url_file: {url_file} }}");
    document.extra_fleet_keys += &format!(
        ", notifications: {{ mail: {{ {mail} }}, webhooks: [{webhooks}] }}\
         , publish: [{{ consul: {{ url: '{url}' }} }}, {{ {etcd} }}]"
    );
    document.to_yaml().replace("pass: \"1111\"", &format!("pass: {marker}"))
}

/// Returns the keys below `value` whose text contains `marker`, each with the name of its map.
fn keys_with(
    marker: &str,
    object: &Object,
    value: &Value,
) -> BTreeSet<(&'static str, &'static str)> {
    if let Value::List(items) = value {
        return items.iter().flat_map(|item| keys_with(marker, object, item)).collect();
    }
    let Value::Map(entries) = value else { return BTreeSet::new() };
    let mut found = BTreeSet::new();
    for (name, value) in entries {
        let key = object.keys.iter().find(|key| key.name == name).expect("a declared key");
        match key.kind.object() {
            Some(nested) => found.extend(keys_with(marker, nested, value)),
            None if format!("{value:?}").contains(marker) => {
                _ = found.insert((object.name, key.name));
            }
            None => {}
        }
    }
    found
}

fn assert_every_secret_key_has(marker: &str, document: &str) {
    let tree = text::yaml(&Text::decode(document.into()).expect("it is text")).expect("it is YAML");
    let declared = SENSITIVE_KEYS.iter().filter(|it| it.2 != Sensitivity::Private);
    let declared: BTreeSet<_> = declared.map(|it| (it.0, it.1)).collect();
    assert_eq!(keys_with(marker, &DOCUMENT, &tree), declared, "plant a secret in each secret key");
}

#[track_caller]
fn assert_no_secret(source: &str, text: &str) {
    assert!(!text.is_empty(), "{source} is empty");
    let leak = text.lines().find(|line| SECRETS.iter().any(|secret| line.contains(secret)));
    assert_eq!(leak, None, "in {source}");
}

/// Runs a command whose arguments have no spaces, and checks that it prints no secret.
#[track_caller]
fn run_without_leak(ctl: &Lvsctl, command: &str) -> CtlOutput {
    let output = ctl.run(&command.split(' ').collect::<Vec<_>>());
    assert_ne!(output.code, 2, "`{command}` is misused: {}", output.err);
    let source = format!("`{command}` in {}", ctl.directory.display());
    assert_no_secret(&source, &format!("{}\n{}", output.out, output.err));
    output
}

fn ctl_with_role(fleet: &Fleet, role: &str) -> Lvsctl {
    let directory = fleet.lab.directory(role);
    let identity = Some(fleet.ca.issue_with_role(&directory, role, role));
    Lvsctl { identity, directory, ..fleet.ctl.clone() }
}

fn write_file(fleet: &Fleet, name: &str, text: &str) -> String {
    let file = fleet.lab.root_directory().join(name);
    std::fs::write(&file, text).expect("the lab's directory is writable");
    file.display().to_string()
}

/// Records the IPv4 packets that a machine sends and receives, on all its interfaces.
struct Tap {
    stop: Arc<AtomicBool>,
    reader: JoinHandle<Vec<Vec<u8>>>,
}

impl Tap {
    fn start(node: &Node) -> Self {
        let all_protocols =
            Protocol::from(i32::from(u16::try_from(libc::ETH_P_ALL).expect("it is small").to_be()));
        let open = || Socket::new(Domain::PACKET, Type::DGRAM, Some(all_protocols));
        let mut socket = node.namespace.run_inside(open).expect("root may open a packet socket");
        socket.set_read_timeout(Some(Duration::from_millis(100))).expect("the timeout is valid");
        let stop = Arc::new(AtomicBool::new(false));
        let is_stopped = Arc::clone(&stop);
        let reader = std::thread::spawn(move || {
            let (mut packets, mut buffer) = (Vec::new(), vec![0; 1 << 16]);
            while !is_stopped.load(Ordering::Relaxed) {
                if let Ok(length @ 24..) = socket.read(&mut buffer)
                    && buffer[0] == 0x45
                {
                    packets.push(buffer[..length].to_vec());
                }
            }
            packets
        });
        Self { stop, reader }
    }

    /// Asserts that a secret is in clear text only where its protocol needs it.
    fn assert_no_leak(self) {
        self.stop.store(true, Ordering::Relaxed);
        let mut lease_datagrams = 0;
        let mut has_seen_password = false;
        for packet in self.reader.join().expect("the reader does not panic") {
            let protocol = i32::from(packet[9]);
            let port = u16::from_be_bytes([packet[22], packet[23]]);
            let content = String::from_utf8_lossy(&packet);
            let has_secret = SECRETS.iter().any(|secret| content.contains(secret));
            match (protocol, port) {
                // A VRRP advert.
                (112, _) => has_seen_password |= has_secret,
                // A UDP check, and the error that quotes it.
                (libc::IPPROTO_UDP, CLOSED_PORT) | (libc::IPPROTO_ICMP, _) => {}
                // The test's collector has no TLS, and gets the agent's log.
                (libc::IPPROTO_TCP, OTLP_PORT) => assert!(!has_secret, "{content:?}"),
                _ => assert!(
                    !has_secret && !content.contains(SCRIPT_SECRET),
                    "port {port}: {content:?}"
                ),
            }
            lease_datagrams += usize::from((protocol, port) == (libc::IPPROTO_UDP, 7401));
        }
        assert!(has_seen_password && lease_datagrams > 0, "the tap has missed the traffic");
    }
}

/// Returns what the web UI of `node` sends to a browser in its first seconds.
fn web_ui_stream(fleet: &Fleet, ctl: &Lvsctl, node: &str) -> String {
    let login = ctl.run(&["open", "--node", node, "-o", "json"]).expect_success();
    let login: serde_json::Value = serde_json::from_str(&login).expect("the answer is JSON");
    let (url, token) = login["link"].as_str().and_then(|it| it.split_once('#')).expect("a link");
    let url = url.trim_end_matches('/');
    let cookies = ctl.directory.join("cookies").display().to_string();
    let curl = |arguments: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["-sk", "--noproxy", "*", "-m", "5", "-b", &cookies, "-c", &cookies])
            .args(arguments);
        let output = fleet.client().namespace.run_inside(|| curl.output()).expect("curl runs");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let page = curl(&[&format!("{url}/")]);
    let stream = lvsmesh_tests::browser::stream_path(&page).expect("the page names its stream");
    curl(&["--data-raw", token, &format!("{url}/login")])
        + &curl(&["-N", &format!("{url}{stream}")])
}

/// Makes three revisions that change secrets, and waits until all that uses them has failed.
fn plant_secrets(fleet: &Fleet) {
    let ctl = &fleet.ctl;
    for marker in &SECRETS[..2] {
        let document = document_with_secrets(fleet, marker);
        assert_every_secret_key_has(marker, &document);
        let file = write_file(fleet, "planted.yaml", &document);
        let _applied = run_without_leak(ctl, &format!("apply -f {file} --yes")).expect_success();
        let failures = [
            "pool page is down",
            "pool datagram is down",
            "pool listed is failing",
            "pool keys is failing",
            "pool consul is failing",
            "pool nacos is failing",
            "pool slices is failing",
            "publishing to consul",
            "publishing to etcd",
            ":1 are failing",
            "/url are failing",
        ];
        eventually("everything has failed", Duration::from_secs(60), || {
            let events = ctl.run(&["events", "-n", "0"]).out;
            failures.iter().all(|failure| events.contains(failure)).then_some(())
        });
    }
    let set = format!("pool set page check.body={} --yes", SECRETS[2]);
    let printed = run_without_leak(ctl, &set).expect_success();
    assert!(printed.contains("pools/page: check.body changed"), "{printed}");
}

#[test]
fn secrets_of_any_revision_appear_in_no_output_log_or_packet() {
    let lab = reference_lab().with_management_network();
    let receiver = OtlpReceiver::start(&lab, lab.node(CLIENT.0));
    let options =
        Options { otlp_endpoint: Some(receiver.grpc_endpoint.clone()), ..Options::default() };
    let mut fleet = Fleet::start_on(lab, &options);
    fleet.agent_mut(LVS_2.0).enable_web_ui();
    let tap = Tap::start(fleet.lab.node(LVS_1.0));
    let script = format!("['/bin/sh', '-c', 'echo cannot log in with {SCRIPT_SECRET}; exit 1']");
    for name in [LVS_1.0, LVS_2.0] {
        fleet.agent(name).append_config(&format!("[track.commands]\ndb = {script}\n"));
        fleet.agent(name).run_subcommand_ok(&["reload"]);
    }
    plant_secrets(&fleet);
    eventually("the tracked script has failed", Duration::from_secs(30), || {
        fleet.ctl.run(&["status", "-o", "json"]).out.contains(SCRIPT_SECRET).then_some(())
    });
    let drain = ["drain", &CLIENT.1.to_string(), "-m", "first line\neffeeffe"];
    let _drained = fleet.ctl.run(&drain).expect_success();

    let other = write_file(&fleet, "other.yaml", &document_with_secrets(&fleet, SECRETS[3]));
    let bundle = fleet.lab.root_directory().join("bundle.tar.gz").display().to_string();
    let commands = [
        format!("plan -f {other}"),
        format!("plan -f {other} --try -o json"),
        format!("apply -f {other} --dry-run"),
        format!("apply -f {other} --yes --expected-revision 1"),
        format!("diff -f {other}"),
        format!("lint -f {other}"),
    ];
    let commands_without_file = [
        "diff 1 2",
        "rollback 1 --dry-run",
        "history -o json",
        "events -n 0 -o json",
        "status -o json",
        "trace -o json",
        "pool list -o json",
        "vip status -o json",
        "doctor -o json",
    ];
    let real_server = Lvsctl {
        namespace: fleet.lab.node(RS_1.0).namespace.clone(),
        endpoints: vec![fleet.agent(RS_1.0).socket_endpoint()],
        identity: None,
        directory: fleet.lab.directory(RS_1.0),
        otlp_endpoint: None,
        release_directory: None,
    };
    let [viewer, operator, editor, admin] =
        ["viewer", "operator", "editor", "admin"].map(|role| ctl_with_role(&fleet, role));
    for ctl in [&real_server, &viewer, &operator, &editor, &admin] {
        for command in commands.iter().map(String::as_str).chain(commands_without_file) {
            let _printed = run_without_leak(ctl, command);
        }
    }
    for ctl in [&real_server, &viewer, &operator] {
        for command in ["get", "get --revision 1 -o json"] {
            assert!(run_without_leak(ctl, command).expect_success().contains("(secret)"));
        }
    }
    assert!(editor.run(&["get"]).expect_success().contains(SECRETS[2]));

    let _made = admin.run(&["debug", "bundle", "-f", &bundle]).expect_success();
    let bundle = Command::new("tar").args(["-xzOf", &bundle]).output().expect("tar runs").stdout;
    let bundle = String::from_utf8_lossy(&bundle).into_owned();
    assert!(bundle.contains("check.path") && !bundle.contains("effeeffe"), "{bundle}");
    assert_no_secret("the bundle", &bundle);
    let stream = web_ui_stream(&fleet, &admin, LVS_2.0);
    assert!(stream.contains("check.body changed"), "{stream}");
    assert_no_secret("the web UI", &stream);
    for name in fleet.node_names() {
        assert_no_secret("a log", &fleet.agent(&name).read_log());
        assert_no_secret("the metrics", &fleet.metrics(&name));
    }
    eventually("spans and logs have arrived", Duration::from_secs(30), || {
        (!receiver.spans().is_empty() && !receiver.logs().is_empty()).then_some(())
    });
    let exported =
        std::fs::read(fleet.lab.directory(CLIENT.0).join("rotel.log")).expect("it has a log");
    assert_no_secret("OTLP", &String::from_utf8_lossy(&exported));
    tap.assert_no_leak();
}

#[test]
fn placeholders_can_be_planned_and_compared_but_not_written_or_exported() {
    let fleet = Fleet::start();
    let original = Document::vip_only().to_yaml();
    let _applied = fleet.ctl.apply(&original, &[]).expect_success();
    let [viewer, editor] = ["viewer", "editor"].map(|role| ctl_with_role(&fleet, role));
    let redacted = viewer.run(&["get"]).expect_success();
    let own = write_file(&fleet, "own.yaml", &redacted);
    let right = write_file(&fleet, "right.yaml", &original);
    let wrong = write_file(&fleet, "wrong.yaml", &original.replace("1111", "2222"));

    for file in [&own, &right, &wrong] {
        for command in ["plan", "diff"] {
            let run = viewer.run(&[command, "-f", file]);
            let printed = run.out + &run.err;
            assert!(run.code == 0 && printed.contains(NOT_COMPARED), "{command} {file}: {printed}");
        }
    }
    let changed = write_file(&fleet, "changed.yaml", &redacted.replace("vrid: 51", "vrid: 52"));
    let plan = viewer.run(&["plan", "-f", &changed]);
    assert!(plan.code == 3 && plan.out.contains("vrid 51 -> 52\n"), "{plan:?}");
    let plan = editor.run(&["plan", "-f", &wrong]);
    assert!(plan.code == 3 && plan.out.contains("vrrp.auth changed"), "{plan:?}");

    for (ctl, command) in [
        (&editor, &["apply", "-f", &own, "--yes"][..]),
        // Only the agent checks a plan, with the code that checks a change.
        (&editor, &["plan", "-f", &own]),
        (&editor, &["vip", "set", "web", "vrrp.auth.pass=(secret)", "--yes"]),
        (&editor, &["export", "keepalived", "-f", &own]),
        (&viewer, &["export", "keepalived"]),
    ] {
        let run = ctl.run(command);
        let is_refused = run.code == 1 && run.out.is_empty();
        assert!(
            is_refused && run.err.contains("vips[0].vrrp.auth.pass: has the placeholder"),
            "{run:?}"
        );
    }
    assert_eq!(viewer.run(&["vip", "set", "web", "vrrp.vrid=52", "--yes"]).code, 9);
    assert_eq!(editor.run(&["diff", "-f", &right]).code, 0);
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
