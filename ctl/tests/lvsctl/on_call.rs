//! Tests of drains that end, and of the filters for connections, events and the history.

use lvsmesh_proto::v1;
use tonic::Status;

use crate::fleet::Fleet;

fn drain_response(closable: bool) -> v1::DrainResponse {
    let real_servers = vec!["192.168.3.3:514".into()];
    v1::DrainResponse { real_servers, closable, ..Default::default() }
}

/// Scripts one count, in which the drained server has these UDP flows, or is not in the table.
fn respond_with_flows(fleet: &Fleet, flows: Option<u32>) {
    let vips = vec![v1::VipStatus { holder: "lvs-1".into(), ..Default::default() }];
    fleet.agent.script.respond(v1::StatusResponse { vips, ..Default::default() });
    let destination = |inactive| v1::IpvsDestination {
        address: "192.168.3.3".into(),
        port: 514,
        inactive,
        ..Default::default()
    };
    let service = v1::IpvsService {
        protocol: 17,
        address: "192.168.3.100".into(),
        port: 514,
        destinations: Vec::from_iter(flows.map(destination)),
        ..Default::default()
    };
    let counted = v1::CountedService { name: "syslog".into(), ..Default::default() };
    let services = [("udp 192.168.3.100:514".into(), counted)].into();
    fleet.agent.script.respond(v1::ListIpvsResponse {
        node: "lvs-1".into(),
        services: vec![service],
        count: Some(v1::ConnectionCount { services, incomplete: false }),
        ..Default::default()
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_closes_only_what_remains_at_the_deadline_and_only_if_asked() {
    #[rustfmt::skip]
    let cases = [
        // Columns: options, whether the fleet can close, flows, exit code, output.
        (" --then close",               true,   3, 0, "closing after 1ms: syslog: 3 flows on lvs-1"),
        (" --then close",               true,   0, 0, "has no open connections left"),
        ("",                            true,   3, 8, "remain after 1ms: syslog: 3 flows on lvs-1"),
        (" --then close --for-reboot",  false,  3, 8, "remain after 1ms"),
    ];
    for (options, closable, flows, code, expected) in cases {
        let fleet = Fleet::start().await;
        fleet.agent.script.respond(drain_response(closable));
        let warnings = vec!["the second call".into()];
        fleet.agent.script.respond(v1::DrainResponse { warnings, ..drain_response(closable) });
        for flows in [Some(flows), Some(flows), Some(flows), None] {
            respond_with_flows(&fleet, flows);
        }
        let output = fleet.run(&format!("drain rs-1 --wait --deadline 1ms{options}")).await;
        let text = output.stdout + &output.stderr;
        assert!(output.code == code && text.contains(expected), "{options}: {text}");
        assert_eq!(text.contains("the second call"), expected.starts_with("closing"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_fails_if_it_was_undone_before_it_could_be_closed() {
    let fleet = Fleet::start().await;
    fleet.agent.script.respond(drain_response(true));
    fleet.agent.script.fail::<v1::DrainResponse>(Status::not_found("rs-1 is not drained"));
    (0..2).for_each(|_| respond_with_flows(&fleet, Some(3)));
    assert_eq!(fleet.run("drain rs-1 --wait --deadline 1ms --then close").await.code, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn events_and_history_are_limited_to_a_period() {
    let fleet = Fleet::start().await;
    let names = ["early", "wanted", "late"].into_iter().zip(1_u64..);
    let events = names.clone().map(|(text, day)| v1::Event {
        number: day,
        unix_ms: day * 86_400_000,
        text: text.into(),
        ..Default::default()
    });
    let acts = names.map(|(what, day)| v1::Act {
        unix_ms: day * 86_400_000,
        what: what.into(),
        ..Default::default()
    });
    let script = &fleet.agent.script;
    script.respond(v1::ListEventsResponse { events: events.collect(), ..Default::default() });
    script.respond(v1::HistoryResponse { acts: acts.collect(), ..Default::default() });
    for command in ["events", "history"] {
        let text =
            fleet.succeed(&format!("{command} --since 1970-01-03 --until 1970-01-03T12:00")).await;
        assert_eq!(
            ["early", "wanted", "late"].map(|it| text.contains(it)),
            [false, true, false],
            "{text}"
        );
    }
}
