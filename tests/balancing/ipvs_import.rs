//! The imported configuration of a running keepalived yields exactly the IPVS table that is already in the kernel.

use std::assert_matches;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use lvsmesh_core::command::{self, Apply, Candidate, HealthChange};
use lvsmesh_core::document::{self, Value};
use lvsmesh_core::kernel_diff::{NodePlan, Observed, Owned, Table, diff};
use lvsmesh_core::kernel_target::plan_node;
use lvsmesh_core::model::{NodeId, Role};
use lvsmesh_core::state::State;
use lvsmesh_kernel::Linux;
use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1};
use lvsmesh_tests::lab::Node;
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::process::{Process, binary_path};
use lvsmesh_tests::{Lab, eventually, scaled};

const TEST_DATA_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data");

/// Converts JSON to the core crate's `Value`.
fn json_to_value(json: &serde_json::Value) -> Value {
    use serde_json::Value as Json;
    match json {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => {
            Value::Integer(number.as_i64().expect("documents have whole numbers").into())
        }
        Json::String(text) => Value::Text(text.clone()),
        Json::Array(items) => Value::List(items.iter().map(json_to_value).collect()),
        Json::Object(entries) => Value::Map(
            entries.iter().map(|(key, item)| (key.clone(), json_to_value(item))).collect(),
        ),
    }
}

/// Runs `lvsctl import` and returns the desired IPVS table of a one-director fleet with that document. The real servers
/// in `down` are unhealthy.
fn imported_table(arguments: &[&str], down: &[&str]) -> Table {
    let output = Command::new(binary_path("lvsctl"))
        .args(["import", "-o", "json"])
        .args(arguments)
        .arg("--no-strict")
        .output()
        .expect("lvsctl starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let json = serde_json::from_slice(&output.stdout).expect("a document in JSON");
    let document = document::decode(&json_to_value(&json)).expect("a sound document");
    let (address, unused_endpoint) =
        ([192, 168, 3, 101].into(), SocketAddr::from(([192, 168, 3, 101], 1)));
    let mut state = State::init(
        document.fleet.name.clone(),
        Candidate {
            name: LVS_1.0.to_owned(),
            roles: BTreeSet::from([Role::Director]),
            addresses: vec![address],
            grpc: unused_endpoint,
            lease: unused_endpoint,
        },
    );
    let pool = document.pools[0].name.clone();
    let changes = down.iter().map(|server| HealthChange {
        pool: pool.clone(),
        real_server: server.parse().expect("an address with a port"),
        fault: Some("refused".into()),
    });
    let apply = Apply {
        document,
        expected_revision: None,
        author: "test".into(),
        message: String::new(),
        unix_ms: 0,
    };
    let outcome = state.apply(1, command::Command::Apply(apply));
    assert_matches!(outcome, command::Outcome::Applied { .. });
    state.apply(2, command::Command::Health(changes.collect()));
    plan_node(&state, NodeId(1), true).table
}

/// Reads the node's IPVS table with the agent's own code.
fn observed_table(node: &Node) -> Table {
    node.namespace.run_inside(|| {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let mut linux = Linux::open().expect("a kernel");
            linux.ipvs().await.expect("IPVS").list().await.expect("a table").table
        })
    })
}

fn ipvsadm(node: &Node, option: &str) -> String {
    let output = node
        .namespace
        .run_inside(|| Command::new("ipvsadm").arg(option).output())
        .expect("ipvsadm is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Writes a keepalived configuration of the reference deployment with a sorry server added. Returns its path.
fn write_keepalived_config(directory: &Path, file: &str) -> PathBuf {
    let text =
        std::fs::read_to_string(Path::new(TEST_DATA_DIR).join(file)).expect("it is in the tree");
    let protocol = "    protocol TCP";
    assert_eq!(text.matches(protocol).count(), 1, "{text}");
    let path = directory.join(file);
    let text = text.replace(protocol, &format!("    sorry_server 192.168.3.9 80\n{protocol}"));
    std::fs::write(&path, text).expect("the lab's directory is writable");
    path
}

#[test]
fn a_running_keepalived_is_taken_over_without_a_change_to_ipvs() {
    Lab::require_ipvs();
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1]);
    let pages = [LVS_2, RS_1].map(|(name, _)| WebServer::start(lab.node(name), 80));
    let director = lab.node(LVS_1.0);
    let directory = lab.directory(LVS_1.0);
    let [master, backup] = ["keepalived-master.conf", "keepalived-backup.conf"]
        .map(|file| write_keepalived_config(&directory, file));
    let mut command = Command::new("keepalived");
    command.args(["--dont-fork", "--log-console", "--log-detail", "--use-file"]).arg(&master);
    for (option, file) in [("--pid", "k"), ("--vrrp_pid", "v"), ("--checkers_pid", "c")] {
        command.arg(option).arg(directory.join(file));
    }
    let log = directory.join("keepalived.log");
    let keepalived = Process::start(&director.namespace, "keepalived", &mut command, &log)
        .expect("keepalived starts");
    eventually("keepalived has both real servers", scaled(Duration::from_secs(60)), || {
        let listing = ipvsadm(director, "-Ln");
        (listing.matches("Route   3").count() == 2).then_some(())
    });

    let node_argument = |name: &str, file: &Path| format!("{name}={}", file.display());
    let (master_node, backup_node) =
        (node_argument(LVS_1.0, &master), node_argument(LVS_2.0, &backup));
    let import_arguments = ["keepalived", "--node", &master_node, "--node", &backup_node];
    let from_files = imported_table(&import_arguments, &[]);
    let rules = directory.join("rules.txt");
    std::fs::write(&rules, ipvsadm(director, "-Sn")).expect("the lab's directory is writable");
    let rules = rules.to_string_lossy();
    let from_rules = imported_table(&["ipvsadm", "--vip-interface", "eth0", &rules], &[]);
    assert_kernel_matches(
        director,
        &[("keepalived.conf", from_files), ("ipvsadm -Sn", from_rules)],
    );

    drop(pages);
    eventually("keepalived has the sorry server alone", scaled(Duration::from_secs(60)), || {
        let listing = ipvsadm(director, "-Ln");
        (listing.contains("192.168.3.9:80") && listing.matches("->").count() == 2).then_some(())
    });
    let sorry = imported_table(&import_arguments, &["192.168.3.3:80", "192.168.3.102:80"]);
    assert_kernel_matches(director, &[("without real servers", sorry)]);
    drop(keepalived);
}

/// Asserts that none of the desired `tables` requires a change to the director's kernel.
fn assert_kernel_matches(director: &Node, tables: &[(&str, Table)]) {
    let observed = Observed { table: Some(observed_table(director)), ..Observed::default() };
    for (source, table) in tables {
        let table = table.clone();
        let plan = NodePlan { table, ..NodePlan::default() };
        let difference = diff(&observed, &plan, &Owned::default());
        assert_eq!(difference.ops, [], "{source}");
        assert_eq!(difference.foreign, BTreeSet::new(), "{source}");
        assert_eq!(difference.record.services.len(), 1, "{source}: the service is adopted");
    }
}
