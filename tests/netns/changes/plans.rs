//! `lvsctl plan` predicts the kernel operations that `apply` performs.

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_tests::Fleet;
use lvsmesh_tests::document::{Document, LVS_1, RS_1};
use serde_json::Value;

/// Returns the number of kernel operations of each node since its agent started.
fn kernel_operation_counts(fleet: &Fleet) -> BTreeMap<String, u64> {
    let status = fleet.ctl.run(&["status", "-o", "json"]).out;
    counts_by_node(&serde_json::from_str(&status).expect("-o json is JSON"), "name", "operations")
}

fn counts_by_node(response: &Value, name: &str, count: &str) -> BTreeMap<String, u64> {
    let nodes = response["nodes"].as_array().expect("there are nodes");
    let count = |node: &Value| {
        let name = node[name].as_str().expect("it has a name").to_owned();
        (name, node[count].as_u64().expect("it counts"))
    };
    nodes.iter().map(count).collect()
}

#[test]
fn kernel_operations_on_each_node_match_the_plan() {
    let fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    let _revision = fleet.wait_until_converged();

    let path = fleet.ctl.directory.join("next.yaml");
    std::fs::write(&path, Document::reference("50s").to_yaml()).expect("a file is written");
    let path = path.to_str().expect("its name is text");
    let plan = fleet.ctl.run(&["plan", "-f", path, "-o", "json"]);
    assert_eq!(plan.code, 3, "{}{}", plan.out, plan.err);
    let plan: Value = serde_json::from_str(&plan.out).expect("-o json is JSON");
    let planned = counts_by_node(&plan, "node", "count");
    assert!(planned[RS_1.0] > 0, "a real server needs the VIP on lo: {plan}");

    let before = kernel_operation_counts(&fleet);
    let revision = plan["revision"].to_string();
    let apply = ["apply", "-f", path, "--expected-revision", &revision];
    let _applied = fleet.ctl.run(&apply).expect_success();
    let last = std::cell::RefCell::new(BTreeMap::new());
    let matches_plan = || {
        let after = kernel_operation_counts(&fleet);
        let performed =
            after.iter().map(|(name, count)| (name.clone(), count - before[name])).collect();
        let matches_plan = performed == planned;
        last.replace(performed);
        matches_plan.then_some(())
    };
    lvsmesh_tests::eventually(
        "each node does what it foretold",
        Duration::from_secs(20),
        matches_plan,
    );
    assert_eq!(*last.borrow(), planned);

    // No difference remains between the desired state and the kernel.
    let diff = fleet.ctl.run(&["diff", "--kernel", "--node", RS_1.0]);
    assert_eq!(diff.code, 0, "{}{}", diff.out, diff.err);
}
