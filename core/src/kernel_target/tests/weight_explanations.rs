//! Tests that weight explanations match the planned IPVS table.

use super::*;
use crate::command::AuditRecord;
use crate::health::Unhealthy;
use crate::kernel_target::weight_explanation::ExplanationStep;

/// Asserts that the weight explanations match the planned IPVS table of `lvs-1`.
#[track_caller]
pub(super) fn assert_explanations_match_plan(state: &State, is_holder: bool) {
    let plan = plan_node(state, LVS_1, is_holder);
    let mut desired = Table::new();
    for service in &state.document().services {
        let table = desired_service_table(state, &service.name, LVS_1, is_holder);
        let pools = explain_weights(state, &service.name).unwrap();
        let weights_of = |address: SocketAddr| {
            let destinations =
                table.values().map(move |service| service.destinations.get(&address));
            destinations.map(|destination| destination.map_or(0, |it| it.weight))
        };
        for chain in pools.iter().flat_map(|pool| &pool.real_servers) {
            let is_blocked = chain.links.iter().any(|link| link.holds_back);
            assert_eq!(chain.weight.unwrap_or(0) == 0, is_blocked, "{}: {chain:#?}", service.name);
            let all = pools.iter().flat_map(|pool| &pool.real_servers);
            let is_in_several_pools =
                all.filter(|other| other.address == chain.address).count() > 1;
            let matches_table = match is_blocked {
                false => weights_of(chain.address).any(|weight| weight > 0),
                true => {
                    is_in_several_pools
                        || weights_of(chain.address).any(|weight| weight == 0)
                        || table.is_empty()
                }
            };
            assert!(matches_table, "{}: {chain:#?} and {table:#?}", service.name);
        }
        desired.extend(table);
    }
    if state.member(LVS_1).is_some() {
        assert_eq!(desired, plan.table);
    }
}

/// Returns why each real server of `web` gets no new connections, keyed by the last octet of its address.
fn blocking_reasons(fleet: &TestFleet) -> Vec<(u8, Vec<String>)> {
    assert_explanations_match_plan(&fleet.state, false);
    let pools = explain_weights(&fleet.state, "web").unwrap();
    let last_octet = |socket_addr: SocketAddr| match socket_addr.ip() {
        IpAddr::V4(address) => address.octets()[3],
        IpAddr::V6(_) => panic!("{socket_addr} is IPv6"),
    };
    let format_link =
        |link: &ExplanationStep| format!("{}: {}; {}", link.name, link.what, link.remedy);
    let to_entry = |chain: &WeightExplanation| {
        let links = chain.links.iter().filter(|link| link.holds_back);
        (last_octet(chain.address), links.map(format_link).collect())
    };
    pools.iter().flat_map(|pool| &pool.real_servers).map(to_entry).collect()
}

#[test]
fn weight_explanation_lists_each_blocking_cause_with_its_remedy() {
    let web_1_reasons_after = |action: fn(&mut TestFleet)| {
        let mut fleet = TestFleet::with_ready_nodes(reference_document());
        action(&mut fleet);
        let reasons = blocking_reasons(&fleet);
        assert_eq!(reasons[1], (102, vec![]), "the other one serves");
        reasons[0].1.join("\n")
    };
    #[rustfmt::skip]
    let cases: [(FleetAction, &str); 7] = [
        (|_| {},                                "") ,
        (|fleet| fleet.drain(3),          "drain: drained by operator/ann at 1970-01-01T00:00:00Z: new kernel; undrain it with `lvsctl undrain 192.168.3.3`"),
        (|fleet| fleet.report_health(3, Some("refused")), "check: tcp: refused; check why 192.168.3.3:80 does not respond to the directors; if the health check is wrong, run `lvsctl override 192.168.3.3:80 --up`"),
        (|fleet| {
            let mut document = reference_document();
            document.pools[0].checks[0].by = By::Agent;
            fleet.apply_document(document);
            let fault = Some(Unhealthy::FailedOnAgent("its agent: refused".into()));
            fleet.run_command(Command::Health(vec![HealthChange { pool: "web".into(), real_server: real_server_at(3, 1).socket_addr(), fault }]));
        },                                      "check: tcp by its agent: its agent: refused; check why 192.168.3.3:80 does not respond to its agent; if the health check is wrong, run `lvsctl override 192.168.3.3:80 --up`"),
        (|fleet| fleet.report_readiness(WEB_1, Some("VIP 192.168.3.100 not on lo")), "agent: web-1: VIP 192.168.3.100 not on lo; diagnose it with `lvsctl doctor web-1`"),
        (|fleet| {
            let mut document = reference_document();
            document.pools[0].source = PoolSource::Listed(vec![real_server_at(3, 0), real_server_at(102, 3)]);
            fleet.apply_document(document);
        },                                      "weight: 0, from the document; change it with `lvsctl realserver set 192.168.3.3:80 --weight N`"),
        (|fleet| {
            fleet.report_health(3, Some("refused"));
            fleet.drain(3);
        },                                      "drain: drained by operator/ann at 1970-01-01T00:00:00Z: new kernel; undrain it with `lvsctl undrain 192.168.3.3`\ncheck: tcp: refused; check why 192.168.3.3:80 does not respond to the directors; if the health check is wrong, run `lvsctl override 192.168.3.3:80 --up`"),
    ];
    for (action, expected) in cases {
        assert_eq!(web_1_reasons_after(action), expected);
    }
    assert_eq!(
        explain_weights(&TestFleet::with_ready_nodes(reference_document()).state, "wbe"),
        None
    );
}

#[test]
fn inactive_pool_is_explained_with_reason() {
    let mut document = reference_document();
    document.pools[0].sorry = Some(Sorry { quorum: 4, ..Sorry::new("spare") });
    document.pools.push(pool("spare", &[real_server_at(20, 1)]));
    let mut fleet = TestFleet::with_ready_nodes(document);
    assert_eq!(
        blocking_reasons(&fleet),
        [
            (3, vec![]),
            (102, vec![]),
            (20, vec!["pool: spare does not serve: pool web is active; ".into()])
        ]
    );
    fleet.report_health(102, Some("refused"));
    let shortage = "pool web has an available weight of 3, but its quorum needs 4";
    let pool = format!("pool: web does not serve: {shortage}; ");
    let check = "check: tcp: refused; check why 192.168.3.102:80 does not respond to the directors; if the health check is wrong, run `lvsctl override 192.168.3.102:80 --up`";
    assert_eq!(
        blocking_reasons(&fleet),
        [(3, vec![pool.clone()]), (102, vec![check.into(), pool]), (20, vec![])]
    );
    let pools = explain_weights(&fleet.state, "web").unwrap();
    let serving: Vec<_> = pools.iter().map(|it| (it.serves, it.reason.as_str())).collect();
    assert_eq!(serving, [(false, shortage), (true, shortage)]);
}

#[test]
fn real_server_kept_by_min_healthy_is_not_blocked() {
    let mut document = reference_document();
    document.pools[0].min_healthy = 2;
    let mut fleet = TestFleet::with_ready_nodes(document);
    fleet.report_health(3, Some("refused"));
    assert_eq!(blocking_reasons(&fleet), [(3, vec![]), (102, vec![])]);
    let pools = explain_weights(&fleet.state, "web").unwrap();
    let check = &pools[0].real_servers[0].links[2];
    assert_eq!(check.what, "tcp: refused; kept by min_healthy 2");
}

#[test]
fn health_failure_is_reported_with_start_time() {
    let mut fleet = TestFleet::with_ready_nodes(reference_document());
    // This command raises the state version to one that records events.
    let (author, what) = ("operator/ann".to_owned(), "failover".to_owned());
    let act = AuditRecord { author, from: String::new(), unix_ms: 1, what, request: String::new() };
    fleet.run_command(Command::Audited { record: act, command: None });
    let (real_server, fault) = (real_server_at(3, 3).socket_addr(), Some("refused".into()));
    let down = Command::Health(vec![HealthChange { pool: "web".into(), real_server, fault }]);
    fleet.log_index += 1;
    assert_eq!(fleet.state.apply_at(fleet.log_index, 7_200_000, down), Outcome::Noted);
    let reason = blocking_reasons(&fleet).remove(0).1.remove(0);
    assert!(reason.starts_with("check: tcp: refused, since 1970-01-01T02:00:00Z; "), "{reason}");
}
