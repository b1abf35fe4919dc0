//! What directors do so that connections survive a failover.

use super::*;
use crate::kernel_target::copy_roles::{CopyHost, Obstacle};

fn hashed_document() -> Document {
    let mut document = reference_document();
    document.fleet.ipvs.connections = Connections::Auto;
    document.services[0] = Service {
        scheduler: Scheduler::Mh,
        flags: [SchedulerFlag::MhPort].into(),
        ..Service::new("web", "web", 80, "web")
    };
    document
}

/// Has a persistent service with `wlc`.
fn synced_document() -> Document {
    let mut document = with_sync(reference_document());
    document.fleet.ipvs.connections = Connections::Auto;
    document
}

/// Returns the holdings of a standby that cannot take part in the copy.
fn without_copy() -> Holdings {
    let copy_host = CopyHost { obstacle: Some(Obstacle::OtherSyncDaemon), ..CopyHost::default() };
    Holdings { copy_host, ..Holdings::default() }
}

fn sysctl(plan: &NodePlan, name: &str) -> Option<Want> {
    plan.director.sysctls.get(&Sysctl(format!("net/ipv4/vs/{name}"))).copied()
}

fn plan(document: Document, node: NodeId, holdings: &Holdings) -> NodePlan {
    plan_node_holding(&TestFleet::with_ready_nodes(document).state, node, holdings)
}

fn weights(plan: &NodePlan) -> Vec<u32> {
    plan.table.values().flat_map(|it| it.destinations.values()).map(|it| it.weight).collect()
}

fn just_released() -> Holdings {
    Holdings {
        released_sets: [SetName::DEFAULT].into(),
        is_table_active: true,
        ..Holdings::default()
    }
}

#[test]
fn sloppy_tcp_is_set_only_while_a_tcp_service_hashes() {
    let sloppy = |change: fn(&mut Service)| {
        let mut document = hashed_document();
        change(&mut document.services[0]);
        sysctl(&plan(document, LVS_1, &Holdings::default()), "sloppy_tcp")
    };
    assert_eq!(sloppy(|_| {}), Some(Want::Exactly(1)));
    assert_eq!(sloppy(|it| *it = Service::new("web", "web", 80, "web")), None);
    assert_eq!(sloppy(|it| it.listen = Listen::Port { protocol: Protocol::Udp, port: 80 }), None);
}

#[test]
fn icmp_errors_are_scheduled_wherever_mid_stream_packets_are() {
    let schedule_icmp = |change: fn(&mut Ipvs)| {
        let mut document = hashed_document();
        change(&mut document.fleet.ipvs);
        sysctl(&plan(document, LVS_1, &Holdings::default()), "schedule_icmp")
    };
    assert_eq!(schedule_icmp(|_| {}), Some(Want::Exactly(1)));
    assert_eq!(schedule_icmp(|it| it.connections = Connections::Keep), Some(Want::Exactly(1)));
    assert_eq!(schedule_icmp(|it| it.connections = Connections::Drop), None);
    assert_eq!(schedule_icmp(|it| _ = it.sysctls.values.insert("sloppy_tcp", 0)), None);
}

#[test]
fn reused_ports_are_rescheduled_if_only_the_hash_keeps_connections() {
    let mode = |change: fn(&mut Document)| {
        let mut document = hashed_document();
        change(&mut document);
        sysctl(&plan(document, LVS_1, &without_copy()), "conn_reuse_mode")
    };
    assert_eq!(mode(|_| {}), Some(Want::Exactly(3)));
    assert_eq!(mode(|it| *it = with_sync(it.clone())), None);
    assert_eq!(mode(|it| it.fleet.ipvs.connections = Connections::Drop), None);
    assert_eq!(mode(|it| it.fleet.ipvs.sysctls.values = [("conntrack", 1)].into()), None);
    let own = mode(|it| it.fleet.ipvs.sysctls.values = [("conn_reuse_mode", 0)].into());
    assert_eq!(own, Some(Want::Exactly(0)));
}

#[test]
fn quiet_connections_are_synchronized_by_time_unless_the_document_decides() {
    let timing = |change: fn(&mut Ipvs)| {
        let mut document = synced_document();
        change(&mut document.fleet.ipvs);
        let plan = plan(document, LVS_1, &Holdings::default());
        ["sync_period", "sync_refresh_period"].map(|name| sysctl(&plan, name))
    };
    assert_eq!(timing(|_| {}), [0, 10].map(|it| Some(Want::Exactly(it))));
    assert_eq!(timing(|it| it.connections = Connections::Drop), [None, None]);
    let own_period = timing(|it| it.sysctls.values = [("sync_period", 20)].into());
    assert_eq!(own_period, [Some(Want::Exactly(20)), None]);
}

#[test]
fn real_server_forwards_late_packets_after_its_tenure() {
    assert_eq!(weights(&plan(hashed_document(), LVS_2, &just_released())), [3, 3]);
    assert!(plan(hashed_document(), LVS_2, &without_copy()).table.is_empty());

    let synced = plan(synced_document(), LVS_2, &just_released());
    assert_eq!(weights(&synced), [0, 3], "new connections stay on the machine");
    assert_eq!(synced.director.globals.daemon.unwrap().role, SyncRole::Master);

    let mut copied = synced_document();
    copied.fleet.ipvs.sync = None;
    assert_eq!(weights(&plan(copied.clone(), LVS_2, &just_released())), [0, 3]);
    let unkept = Holdings { copy_host: without_copy().copy_host, ..just_released() };
    assert!(plan(copied, LVS_2, &unkept).table.is_empty());
    let mut dropped = hashed_document();
    dropped.fleet.ipvs.connections = Connections::Drop;
    assert!(plan(dropped, LVS_2, &just_released()).table.is_empty());
}

#[test]
fn standby_that_is_a_real_server_has_persistent_services_only_behind_backup_only() {
    let standby = |holdings: Holdings| {
        let plan = plan(synced_document(), LVS_2, &holdings);
        (plan.table.len(), sysctl(&plan, "backup_only"))
    };
    let on = Some(Want::Exactly(1));
    assert_eq!(standby(Holdings { is_table_active: true, ..Holdings::default() }), (0, on));
    assert_eq!(standby(Holdings::default()), (1, on));
    assert_eq!(standby(Holdings { has_foreign_services: true, ..Holdings::default() }), (0, None));
    assert_eq!(sysctl(&plan(synced_document(), LVS_1, &Holdings::default()), "backup_only"), None);

    let fleet = TestFleet::with_ready_nodes(synced_document());
    let mut document = synced_document();
    assert_eq!(lost_persistence_warning(&fleet.state, &document), None);
    document.fleet.ipvs.sysctls.values.insert("backup_only", 0);
    assert!(
        lost_persistence_warning(&fleet.state, &document)
            .unwrap()
            .contains("when lvs-2 takes over")
    );
    assert!(plan(document, LVS_2, &Holdings::default()).table.is_empty());
}

#[test]
fn drained_real_server_keeps_its_hash_position_while_it_fails() {
    let mut fleet = TestFleet::with_ready_nodes(hashed_document());
    fleet.run_command(Command::Finalize { level: 11 });
    fleet.report_health(3, Some("refused"));
    assert_eq!(fleet.table(), [(100, vec![(102, 3)])]);
    fleet.drain(3);
    assert_eq!(fleet.table(), [(100, vec![(3, 0), (102, 3)])]);
}

#[test]
fn closed_drain_keeps_the_hash_position_only_for_a_reboot() {
    for (for_reboot, expected) in [(true, vec![(3, 0), (102, 3)]), (false, vec![(102, 3)])] {
        let mut fleet = TestFleet::with_ready_nodes(hashed_document());
        fleet.run_command(Command::Finalize { level: 11 });
        let drain = Drain {
            author: "ann".into(),
            unix_ms: 0,
            message: String::new(),
            for_reboot,
            closed: true,
        };
        fleet.run_command(Command::Drain {
            places: vec![Place::all_ports(ip(3))],
            drain: Some(drain),
        });
        assert_eq!(fleet.table(), [(100, expected)]);
    }
}

fn large_pool(count: u16, weight: impl Fn(u16) -> u32) -> Document {
    let server = |it| RealServer::new(IpAddr::from([10, 0, 0, 0, 0, 0, 0, it]), 80, weight(it));
    let mut document = hashed_document();
    document.vips[0].addresses = vec![IpAddr::from([10, 0, 0, 0, 0, 0, 1, 0])];
    document.pools[0] = Pool::new("web", (1..=count).map(server).collect());
    document
}

#[test]
fn weights_are_scaled_so_that_no_real_server_is_starved_and_a_drain_moves_no_other() {
    let mut fleet = TestFleet::new(large_pool(100, |it| if it == 1 { 99 } else { 100 }));
    fleet.run_command(Command::Finalize { level: 11 });
    let before = weights(&plan_node(&fleet.state, LVS_1, true));
    assert!(before.iter().sum::<u32>() <= 4093, "{before:?}");

    let places = vec![Place::all_ports(IpAddr::from([10, 0, 0, 0, 0, 0, 0, 1]))];
    let drain = Drain {
        author: "ann".into(),
        unix_ms: 0,
        message: String::new(),
        for_reboot: false,
        closed: false,
    };
    fleet.run_command(Command::Drain { places, drain: Some(drain) });
    let drained = plan_node(&fleet.state, LVS_1, true);
    assert_eq!(weights(&drained), [&[0], &before[1..]].concat());
    assert!(drained.table.values().flat_map(|it| it.resting.values()).eq(&before[..1]));
}

#[test]
fn pool_that_outgrows_mh_is_named() {
    let warnings = |count| outgrown_hash_warnings(&TestFleet::new(large_pool(count, |_| 1)).state);
    assert_eq!(warnings(400), []);
    assert!(warnings(401)[0].sentence.starts_with("pools/web: 401 real servers"));
    assert!(warnings(4094)[0].sentence.contains("more than the 4093 that `mh` can use"));
}

#[test]
fn mh_gets_no_more_servers_than_the_kernel_accepts_and_those_with_a_weight_first() {
    let mut fleet = TestFleet::new(large_pool(4100, |it| u32::from(it > 10)));
    let written = weights(&plan_node(&fleet.state, LVS_1, true));
    assert_eq!((written.len(), written.iter().sum::<u32>()), (4093, 4090));

    fleet.set_cluster_version(11);
    assert_eq!(weights(&plan_node(&fleet.state, LVS_1, true)).len(), 4100);
}

#[test]
fn failed_servers_leave_their_slots_to_a_lighter_sorry_server() {
    let servers: Vec<RealServer> = (110..160).map(|host| real_server_at(host, 100)).collect();
    let sorry = Some(Sorry { pool: Some("sorry".into()), quorum: 1, hysteresis: 0 });
    let pools = vec![
        Pool { sorry, on_failure: OnFailure::Drain, ..pool("web", &servers) },
        pool("sorry", &[real_server_at(29, 1)]),
    ];
    let mut fleet = TestFleet::new(Document { pools, ..hashed_document() });
    let resting = |fleet: &TestFleet| -> BTreeSet<u32> {
        let table = plan_node(&fleet.state, LVS_1, true).table;
        table.values().flat_map(|it| it.resting.values()).copied().collect()
    };
    (110..159).for_each(|host| fleet.report_health(host, Some("refused")));
    assert_eq!(resting(&fleet), [100].into(), "the last server has enough slots");
    fleet.report_health(159, Some("refused"));
    assert_eq!(resting(&fleet), [1].into());

    fleet.set_cluster_version(11);
    assert_eq!(resting(&fleet), [100].into(), "as on the directors of that release");
}
