//! Which directors run the copy of the connections, and what follows for their sysctls and tables.

use std::sync::Arc;

use super::*;
use crate::kernel_target::IncrementalPlanner;
use crate::kernel_target::copy_roles::{CopyHost, CopyRoles, Obstacle, missing_copy_warning};

fn copying_document() -> Document {
    let mut document = reference_document();
    document.fleet.ipvs.connections = Connections::Auto;
    document
        .services
        .push(Service { scheduler: Scheduler::Mh, ..Service::new("hashed", "web", 81, "web") });
    document
}

fn with_named_set(mut document: Document) -> Document {
    document.vips.push(Vip {
        failover_set: SetName::new("db"),
        ..Vip::new("db", "eth0", 52, vec![ip(110)])
    });
    document
}

fn holder(copy_host: CopyHost) -> Holdings {
    Holdings { sets: [SetName::DEFAULT].into(), copy_host, ..Holdings::default() }
}

fn plan(document: Document, node: NodeId, holdings: &Holdings) -> (NodePlan, CopyRoles) {
    let mut planner = IncrementalPlanner::new(node);
    planner.update_holding(&Arc::new(TestFleet::with_ready_nodes(document).state), holdings);
    (NodePlan::clone(&planner.plan()), planner.copy_roles())
}

fn sysctl(plan: &NodePlan, name: &str) -> Option<i64> {
    plan.director.sysctls.get(&Sysctl(format!("net/ipv4/vs/{name}"))).map(|want| want.value())
}

#[test]
fn copy_runs_only_where_the_document_leaves_connections_to_it() {
    let runs = |change: fn(&mut Document)| {
        let mut document = copying_document();
        change(&mut document);
        plan(document, LVS_1, &Holdings::default()).0.director.globals.copy.is_some()
    };
    assert!(runs(|_| {}));
    assert!(runs(|it| it.fleet.ipvs.connections = Connections::Keep));
    assert!(!runs(|it| it.fleet.ipvs.connections = Connections::Drop));
    assert!(!runs(|it| *it = with_sync(it.clone())));
    assert!(!runs(|it| it.services.clear()));
    assert!(!runs(|it| it.vips[0].directors = vec!["lvs-2".into()]));
}

#[test]
fn fleet_at_version_11_has_no_copy_and_always_accepts_packets_in_mid_stream() {
    let mut fleet = TestFleet::with_ready_nodes(copying_document());
    fleet.set_cluster_version(11);
    let plan = plan_node(&fleet.state, LVS_1, true);
    assert_eq!(plan.director.globals.copy, None);
    assert_eq!(["sloppy_tcp", "conn_reuse_mode"].map(|it| sysctl(&plan, it)), [Some(1), Some(3)]);
}

#[test]
fn holder_accepts_packets_in_mid_stream_only_near_a_takeover() {
    let sloppy = |document, holdings: &Holdings| {
        let (plan, _) = plan(document, LVS_1, holdings);
        assert_eq!(sysctl(&plan, "schedule_icmp"), sysctl(&plan, "sloppy_tcp"));
        sysctl(&plan, "sloppy_tcp")
    };
    let (settled, near) =
        (CopyHost::default(), CopyHost { is_near_takeover: true, ..CopyHost::default() });
    assert_eq!(sloppy(copying_document(), &Holdings::default()), Some(1));
    assert_eq!(sloppy(copying_document(), &holder(near)), Some(1));
    assert_eq!(sloppy(copying_document(), &holder(settled.clone())), None);
    assert_eq!(
        sloppy(with_named_set(copying_document()), &holder(settled)),
        Some(1),
        "a standby too"
    );
}

#[test]
fn reused_ports_are_rescheduled_only_if_a_standby_gets_no_copy_and_never_beside_conntrack() {
    let mode = |lacks_receiver, has_conntrack| {
        let host = CopyHost { lacks_receiver, has_conntrack, ..CopyHost::default() };
        sysctl(&plan(copying_document(), LVS_1, &holder(host)).0, "conn_reuse_mode")
    };
    assert_eq!([mode(false, false), mode(true, false), mode(true, true)], [None, Some(3), None]);
}

#[test]
fn copy_overrides_the_documents_sync_sysctls_and_backup_only() {
    let mut document = copying_document();
    document.fleet.ipvs.sysctls.profile = SysctlProfile::Recommended;
    document.fleet.ipvs.sysctls.values = [("sync_qlen_max", 0), ("sync_persist_mode", 1)].into();
    let (plan, _) = plan(document, LVS_1, &Holdings::default());
    let names = ["backup_only", "sync_qlen_max", "sync_persist_mode"];
    assert_eq!(names.map(|it| sysctl(&plan, it)), [Some(0), None, Some(0)]);
}

#[test]
fn sync_timing_skips_single_udp_packets_and_covers_short_timeouts() {
    let timing = |change: fn(&mut Document)| {
        let mut document = copying_document();
        change(&mut document);
        let (plan, _) = plan(document, LVS_1, &Holdings::default());
        ["sync_period", "sync_refresh_period"].map(|it| sysctl(&plan, it).unwrap())
    };
    assert_eq!(timing(|_| {}), [0, 60]);
    assert_eq!(
        timing(|it| it.services[1].listen = Listen::Port { protocol: Protocol::Udp, port: 53 }),
        [2, 60]
    );
    assert_eq!(timing(|it| it.fleet.ipvs.timeouts.udp = Some(Duration::from_secs(5))), [0, 1]);
}

#[test]
fn standby_that_is_a_real_server_receives_only_behind_backup_only() {
    let standby = |document, holdings: Holdings| {
        let (plan, roles) = plan(document, LVS_2, &holdings);
        (plan.table.len(), sysctl(&plan, "backup_only"), roles.receiving_obstacle)
    };
    assert_eq!(standby(copying_document(), Holdings::default()), (2, Some(1), None));
    let starting = Holdings { is_table_active: true, ..Holdings::default() };
    assert_eq!(standby(copying_document(), starting), (0, Some(1), Some(Obstacle::NotReady)));
    assert_eq!(standby(copying_document(), holder(CopyHost::default())), (2, Some(0), None));

    let refused = (0, Some(0), Some(Obstacle::SharedTable));
    assert_eq!(standby(with_named_set(copying_document()), Holdings::default()), refused);
    let shared = Holdings { has_foreign_services: true, ..Holdings::default() };
    assert_eq!(standby(copying_document(), shared), refused);
}

#[test]
fn holder_and_its_predecessor_send_to_the_other_directors() {
    let standbys = |holdings: &Holdings| {
        Vec::from_iter(plan(copying_document(), LVS_1, holdings).1.standbys.into_keys())
    };
    assert_eq!(standbys(&holder(CopyHost::default())), [LVS_2]);
    assert_eq!(
        standbys(&Holdings { released_sets: [SetName::DEFAULT].into(), ..Holdings::default() }),
        [LVS_2]
    );
    assert_eq!(standbys(&Holdings::default()), []);
}

#[test]
fn change_that_leaves_a_standby_without_a_copy_gets_a_warning() {
    let mut fleet = TestFleet::with_ready_nodes(copying_document());
    assert_eq!(missing_copy_warning(&fleet.state, &copying_document()), None);
    let warning = missing_copy_warning(&fleet.state, &with_named_set(copying_document())).unwrap();
    assert!(
        warning.contains("of web will not") && warning.contains("lvs-2 is also a real server"),
        "{warning}"
    );
    fleet.set_cluster_version(11);
    assert!(
        missing_copy_warning(&fleet.state, &copying_document())
            .unwrap()
            .ends_with("upgrade finalize`")
    );
}
