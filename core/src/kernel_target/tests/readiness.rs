//! Tests that a readiness fault affects only the services that need the faulty setting.

use super::*;

/// Submits a per-item readiness report for `node`. Tunnel items get `tunnel_fault`.
fn report_item_readiness(fleet: &mut TestFleet, node: NodeId, tunnel_fault: Option<&str>) {
    let config = plan_node(&fleet.state, node, false).real_server;
    let fault = tunnel_fault.map(str::to_owned);
    let item = |(key, item): (u64, RealServerConfig)| {
        (key, fault.clone().filter(|_| !item.paths.tunnels.is_empty()))
    };
    let items = Some(config.items().into_iter().map(item).collect());
    fleet.run_command(Command::Ready(Readiness { node, digest: config.digest(), fault, items }));
}

/// Returns the names of the services in which the real server gets traffic.
fn services_served_by(fleet: &TestFleet, last_octet: u8) -> Vec<String> {
    let serves = |view: &ServiceView| {
        view.real_servers.iter().any(|it| it.address.ip() == ip(last_octet) && it.serving)
    };
    explain(&fleet.state).into_iter().filter(serves).map(|view| view.name).collect()
}

#[test]
fn tunnel_fault_affects_only_the_tunnel_service() {
    let mut document = reference_document();
    let mut fleet = TestFleet::new(document.clone());
    report_item_readiness(&mut fleet, WEB_1, None);
    let forwarding = Forwarding::Tunnel(Default::default());
    document.services.push(Service { forwarding, ..Service::new("far", "web", 80, "web") });
    document.vips.push(vip("far", &[99], &[]));
    document.services[1].vip = "far".into();
    fleet.apply_document(document);
    assert_eq!(services_served_by(&fleet, 3), ["web"], "before the next report");
    report_item_readiness(&mut fleet, WEB_1, Some("tunnel is not there"));
    assert_eq!(services_served_by(&fleet, 3), ["web"]);
    report_item_readiness(&mut fleet, WEB_1, None);
    assert_eq!(services_served_by(&fleet, 3), ["web", "far"]);
}

#[test]
fn real_server_keeps_its_other_services_when_it_leaves_a_discovered_pool() {
    let mut document = reference_document();
    let dns = DnsSource {
        name: "found".into(),
        record: DnsRecord::Srv,
        port: None,
        weight: 1,
        servers: vec![],
        interval: Duration::from_secs(5),
    };
    document
        .pools
        .push(Pool { source: PoolSource::Discovery(Discovery::Dns(dns)), ..pool("found", &[]) });
    document.vips.push(vip("found", &[99], &[]));
    document.services.push(service("found", "found", "found"));
    let mut fleet = TestFleet::new(document);
    let discover = |fleet: &mut TestFleet, real_servers| {
        let (pool, status) = ("found".into(), SourceStatus::Synced);
        fleet.run_command(Command::Discovered(Discovered {
            pool,
            status,
            real_servers,
            unhealthy: [].into(),
            unlisted: [].into(),
            inherited: [].into(),
            awaiting_vip: BTreeSet::new(),
        }));
    };
    discover(&mut fleet, vec![real_server_at(3, 1), real_server_at(7, 1)]);
    report_item_readiness(&mut fleet, WEB_1, None);
    assert_eq!(services_served_by(&fleet, 3), ["web", "found"]);
    discover(&mut fleet, vec![real_server_at(7, 1)]);
    assert_eq!(services_served_by(&fleet, 3), ["web"]);
}

#[test]
fn unmanaged_real_server_keeps_traffic_after_joining_until_it_reports_a_fault() {
    let mut document = reference_document();
    document.pools[0] = pool("web", &[real_server_at(7, 1)]);
    let mut fleet = TestFleet::new(document.clone());
    fleet.run_command(Command::Admit(candidate("web-7", 7, &[Role::RealServer])));
    assert_eq!(services_served_by(&fleet, 7), ["web"]);
    fleet.report_readiness(NodeId(4), Some("VIP not on lo"));
    assert_eq!(services_served_by(&fleet, 7), [""; 0]);
    fleet.run_command(Command::Admit(candidate("web-7", 7, &[Role::RealServer])));
    assert_eq!(services_served_by(&fleet, 7), [""; 0], "joining again repairs nothing");

    fleet.run_command(Command::Admit(candidate("web-8", 8, &[Role::RealServer])));
    document.pools[0] = pool("web", &[real_server_at(8, 1)]);
    fleet.apply_document(document);
    assert_eq!(services_served_by(&fleet, 8), [""; 0], "it was not serving when it joined");
}
