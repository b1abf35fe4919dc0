//! A fault on a real server stays with the services that it concerns.

use super::*;

/// Reports each item of the node's side; those with a tunnel have that fault.
fn report(fleet: &mut Fleet3, node: NodeId, tunnel_fault: Option<&str>) {
    let side = place(&fleet.state, node, false).real_server;
    let fault = tunnel_fault.map(str::to_owned);
    let item = |(key, item): (u64, RealServerSide)| {
        (key, fault.clone().filter(|_| !item.paths.tunnels.is_empty()))
    };
    let items = Some(side.items().into_iter().map(item).collect());
    fleet.run(Command::Ready(Readiness { node, digest: side.digest(), fault, items }));
}

/// The services in which the real server with that last byte gets traffic.
fn served_by(fleet: &Fleet3, last: u8) -> Vec<String> {
    let serves = |view: &ServiceView| {
        view.real_servers.iter().any(|it| it.address.ip() == ip(last) && it.serving)
    };
    explain(&fleet.state).into_iter().filter(serves).map(|view| view.name).collect()
}

#[test]
fn a_tunnel_that_cannot_be_set_up_costs_only_its_own_service() {
    let mut document = reference();
    let mut fleet = Fleet3::new(document.clone());
    report(&mut fleet, WEB_1, None);
    let forwarding = Forwarding::Tunnel(Default::default());
    document.services.push(Service { forwarding, ..Service::new("far", "web", 80, "web") });
    document.vips.push(vip("far", &[99], &[]));
    document.services[1].vip = "far".into();
    fleet.apply(document);
    assert_eq!(served_by(&fleet, 3), ["web"], "before the next report");
    report(&mut fleet, WEB_1, Some("tunnel is not there"));
    assert_eq!(served_by(&fleet, 3), ["web"]);
    report(&mut fleet, WEB_1, None);
    assert_eq!(served_by(&fleet, 3), ["web", "far"]);
}

#[test]
fn leaving_a_discovered_pool_does_not_touch_a_silent_nodes_other_services() {
    let mut document = reference();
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
    let mut fleet = Fleet3::new(document);
    let discover = |fleet: &mut Fleet3, real_servers| {
        let (pool, status) = ("found".into(), SourceStatus::Synced);
        fleet.run(Command::Discovered(Discovered {
            pool,
            status,
            real_servers,
            unhealthy: [].into(),
        }));
    };
    discover(&mut fleet, vec![rs(3, 1), rs(7, 1)]);
    report(&mut fleet, WEB_1, None);
    assert_eq!(served_by(&fleet, 3), ["web", "found"]);
    discover(&mut fleet, vec![rs(7, 1)]);
    assert_eq!(served_by(&fleet, 3), ["web"]);
}

#[test]
fn a_machine_that_serves_keeps_serving_when_it_joins_until_its_agent_reports_a_fault() {
    let mut document = reference();
    document.pools[0] = pool("web", &[rs(7, 1)]);
    let mut fleet = Fleet3::new(document.clone());
    fleet.run(Command::Admit(candidate("web-7", 7, &[Role::RealServer])));
    assert_eq!(served_by(&fleet, 7), ["web"]);
    fleet.confirm(NodeId(4), Some("VIP not on lo"));
    assert_eq!(served_by(&fleet, 7), [""; 0]);
    fleet.run(Command::Admit(candidate("web-7", 7, &[Role::RealServer])));
    assert_eq!(served_by(&fleet, 7), [""; 0], "joining again repairs nothing");

    fleet.run(Command::Admit(candidate("web-8", 8, &[Role::RealServer])));
    document.pools[0] = pool("web", &[rs(8, 1)]);
    fleet.apply(document);
    assert_eq!(served_by(&fleet, 8), [""; 0], "it was not serving when it joined");
}
