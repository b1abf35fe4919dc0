//! A director whose tracked command fails hands the VIPs to a director on which it passes.

use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::peers::OtlpReceiver;
use lvsmesh_tests::{Fleet, timing};

#[test]
fn failing_tracked_command_moves_the_vips_unless_it_fails_everywhere() {
    let mut fleet = Fleet::start();
    let directory = fleet.lab.directory("track");
    let make_fail = |name: &str| std::fs::write(directory.join(name), "no uplink\n").unwrap();
    let make_pass = |name: &str| std::fs::remove_file(directory.join(name)).unwrap();
    for name in [LVS_2.0, LVS_1.0] {
        let file = directory.join(name);
        fleet.agent(name).append_config(&format!(
            "[track]\nuser = 'root'\ninterval = '500ms'\ncommands.uplink = ['/bin/sh', '-c', '! cat $0', {file:?}]\n"
        ));
        fleet.agent_mut(name).restart();
    }
    fleet.apply(&Document {
        extra_fleet_keys: ", failback: immediate".into(),
        ..Document::vip_only()
    });
    fleet.wait_until_held_by(LVS_1.0);
    let reason = "a tracked program fails: `uplink`: exit status: 1: no uplink";

    make_fail(LVS_2.0);
    make_fail(LVS_1.0);
    fleet.wait_for_status("both directors say why", Duration::from_secs(20), |status| {
        [LVS_1.0, LVS_2.0]
            .iter()
            .all(|name| status.all_warnings().contains(&format!("{name}: {reason}")))
    });
    timing::assert_no_fault_for("the VIP stays", Duration::from_secs(3), || {
        Some(fleet.nodes_with_vip())
            .filter(|on| *on != [LVS_1.0])
            .map(|on| format!("it is on {on:?}"))
    });

    make_pass(LVS_2.0);
    fleet.wait_until_held_by(LVS_2.0);
    timing::eventually("an event says why it moved", Duration::from_secs(20), || {
        fleet.ctl.run(&["events"]).out.contains(&format!("on lvs-1 {reason}")).then_some(())
    });
    let refused = fleet.ctl.run(&["failover", "--to", LVS_1.0]);
    assert!(refused.code != 0 && refused.err.contains(reason), "{}", refused.err);
    fleet.wait_for_status("the failback waits for it", Duration::from_secs(20), |status| {
        status
            .vips
            .iter()
            .filter_map(|vip| vip.failback.as_ref())
            .any(|it| it.reason.contains(reason))
    });

    make_pass(LVS_1.0);
    fleet.wait_until_held_by(LVS_1.0);

    // A director whose tracked command fails still takes over if it is the only one left.
    make_fail(LVS_2.0);
    fleet.wait_for_status("it is noticed", Duration::from_secs(20), |status| {
        status.all_warnings().contains(reason)
    });
    fleet.kill(LVS_1.0);
    fleet.wait_until_held_by(LVS_2.0);
}

#[test]
fn output_of_a_tracked_command_reaches_the_status_but_no_receiver_without_tls() {
    let lab = reference_lab();
    let receiver = OtlpReceiver::start(&lab, lab.node(CLIENT.0));
    let otlp_endpoint = Some(receiver.grpc_endpoint.clone());
    let mut fleet = Fleet::start_on(lab, &Options { otlp_endpoint, ..Options::default() });
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    fleet.agent(LVS_2.0).append_config(
        "[track]\nuser = 'root'\ncommands.db = ['/bin/sh', '-c', 'echo hunter2; exit 1']\n",
    );
    fleet.agent_mut(LVS_2.0).restart();

    timing::eventually("the status has the output", Duration::from_secs(20), || {
        let status = fleet.ctl_via(LVS_1.0).run(&["status"]);
        (status.code == 3 && status.out.contains("exit status: 1: hunter2")).then_some(())
    });
    let exported = timing::eventually("the failure is exported", Duration::from_secs(30), || {
        let logs = receiver.logs().into_iter().map(|it| (it.message, it.attributes));
        let spans = receiver.spans().into_iter().map(|it| (it.name, it.attributes));
        let exported = format!("{:?}", Vec::from_iter(logs.chain(spans)));
        exported.contains("`db`: exit status: 1").then_some(exported)
    });
    assert!(!exported.contains("hunter2"), "{exported}");
}
