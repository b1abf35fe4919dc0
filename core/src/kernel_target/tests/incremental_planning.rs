//! Tests that incremental planning equals planning from scratch and reports exactly what changed.

use std::sync::Arc;

use proptest::prelude::*;
use proptest::sample::Index;

use super::*;

/// A randomly generated change to a fleet.
#[derive(Clone, Debug)]
enum Event {
    SetWeight(Index, Index, u32),
    AddRealServer(Index, u8),
    DropRealServer(Index, Index),
    AddService(u16, Index),
    DropService(Index),
    Reorder,
    SetForwarding(Index, Option<Index>, u8),
    SetPersistence(Index, u64),
    AddVip(Index, u8),
    SetAttach(Index, Attach),
    SetMinHealthy(Index, u32),
    SetSorryPool(Index, Option<Index>, u32, u32),
    /// Sets a pool's `on_failure`, `new_servers` and `slow_start`.
    SetPoolPolicy(Index, [bool; 3]),
    SetSlowStartShare(u8),
    Discover(Vec<u8>),
    Health(Index, Index, bool),
    Suspect(Index, Index, bool),
    Report(NodeId, Report),
    /// Drains or undrains a real server for the selected service, or for all services.
    Drain(u8, Option<Index>, bool),
    SetOverride(u8, Option<Verdict>),
    Leave(u8),
    Join(u8),
    SetHolder(bool),
    EmptyLogEntry,
}

#[derive(Clone, Debug)]
enum Report {
    Confirmed,
    Fault,
    WithDigest(u64),
}

fn arb_event() -> impl Strategy<Value = Event> {
    let index = any::<Index>;
    // .3 and .102 belong to nodes.
    let last = || prop::sample::select(vec![3_u8, 102, 50, 51, 52]);
    let node = prop::sample::select(vec![LVS_1, LVS_2, WEB_1]);
    let report = prop_oneof![
        3 => Just(Report::Confirmed),
        1 => Just(Report::Fault),
        1 => (0..3_u64).prop_map(Report::WithDigest),
    ];
    prop_oneof![
        4 => (index(), index(), 0..4_u32).prop_map(|(pool, real_server, weight)| Event::SetWeight(pool, real_server, weight)),
        2 => (index(), last()).prop_map(|(pool, last)| Event::AddRealServer(pool, last)),
        2 => (index(), index()).prop_map(|(pool, real_server)| Event::DropRealServer(pool, real_server)),
        2 => (80..90_u16, index()).prop_map(|(port, vip)| Event::AddService(port, vip)),
        2 => index().prop_map(Event::DropService),
        1 => Just(Event::Reorder),
        1 => (index(), prop::option::of(index()), 0..3_u8)
            .prop_map(|(service, real_server, mode)| Event::SetForwarding(service, real_server, mode)),
        1 => (index(), 0..2_u64).prop_map(|(service, timeout)| Event::SetPersistence(service, timeout)),
        1 => (index(), 110..112_u8).prop_map(|(vip, last)| Event::AddVip(vip, last)),
        1 => (index(), prop::sample::select(&Attach::ALL[..]))
            .prop_map(|(vip, attach)| Event::SetAttach(vip, attach)),
        1 => (index(), 0..3_u32).prop_map(|(pool, min)| Event::SetMinHealthy(pool, min)),
        2 => (index(), prop::option::weighted(0.8, index()), 1..5_u32, 0..5_u32).prop_map(
            |(pool, other, quorum, hysteresis)| {
                Event::SetSorryPool(pool, other, quorum, hysteresis.min(quorum - 1))
            }
        ),
        2 => (index(), any::<[bool; 3]>()).prop_map(|(pool, policy)| Event::SetPoolPolicy(pool, policy)),
        1 => (0..=FULL_WEIGHT_TENTHS).prop_map(Event::SetSlowStartShare),
        2 => prop::collection::vec(last(), 1..4).prop_map(Event::Discover),
        3 => (index(), index(), any::<bool>()).prop_map(|(pool, real_server, up)| Event::Health(pool, real_server, up)),
        3 => (index(), index(), any::<bool>()).prop_map(|(pool, real_server, up)| Event::Suspect(pool, real_server, up)),
        4 => (node, report).prop_map(|(node, report)| Event::Report(node, report)),
        3 => (last(), prop::option::of(index()), any::<bool>())
            .prop_map(|(last, service, drained)| Event::Drain(last, service, drained)),
        2 => (last(), prop::option::weighted(0.8, arb_verdict()))
            .prop_map(|(last, verdict)| Event::SetOverride(last, verdict)),
        1 => prop::sample::select(vec![3_u8, 102]).prop_map(Event::Leave),
        1 => prop::sample::select(vec![3_u8, 102]).prop_map(Event::Join),
        2 => any::<bool>().prop_map(Event::SetHolder),
        1 => Just(Event::EmptyLogEntry),
    ]
}

fn arb_verdict() -> impl Strategy<Value = Verdict> {
    prop_oneof![Just(Verdict::Up), Just(Verdict::Down), (0..3_u32).prop_map(Verdict::Weight)]
}

/// Builds a document with one discovered pool and three static pools, the first of which has managed real servers. The
/// kernel answers ARP for one VIP group. The other uses responder mode and has a director among its real servers.
fn initial_document() -> Document {
    let mut document = reference_document();
    document.vips.push(vip("mail", &[101], &[]));
    document.vips[1].vrrp.vrid = 52;
    document.vips[1].attach = Attach::Responder;
    for (name, last) in [("mail", 50), ("mixed", 102)] {
        let mut real_servers = vec![real_server_at(last, 1), real_server_at(51, 2)];
        for real_server in &mut real_servers {
            real_server.port = 81;
        }
        document.pools.push(pool(name, &real_servers));
    }
    document.pools.push(Pool { source: file_source(), ..pool("found", &[]) });
    for (port, vip, pool) in [(81, "web", "mail"), (81, "mail", "mixed"), (80, "mail", "found")] {
        let name = format!("{vip}-{port}");
        document.services.push(Service::new(&name, vip, port, pool));
    }
    document
}

fn file_source() -> PoolSource {
    PoolSource::Discovery(Discovery::File(FileSource {
        path: "/etc/lvsmesh/found".into(),
        interval: Duration::from_secs(5),
    }))
}

fn static_real_servers(pool: &mut Pool) -> Option<&mut Vec<RealServer>> {
    match &mut pool.source {
        PoolSource::Listed(listed) => Some(listed),
        PoolSource::Discovery(_) => None,
    }
}

impl TestFleet {
    fn edit_document(&mut self, edit: impl FnOnce(&mut Document)) {
        let mut document = Document::clone(self.state.document());
        edit(&mut document);
        if document.services.iter().all(|service| document.vip(&service.vip).is_some()) {
            self.apply_document(document);
        }
    }

    fn apply_event(&mut self, event: &Event) {
        match event {
            Event::SetWeight(pool, server, weight) => self.edit_document(|document| {
                let pool = pool.index(document.pools.len());
                if let Some(listed) = static_real_servers(&mut document.pools[pool])
                    && !listed.is_empty()
                {
                    let server = server.index(listed.len());
                    listed[server].weight = *weight;
                }
            }),
            Event::AddRealServer(pool, last) => self.edit_document(|document| {
                let pool = pool.index(document.pools.len());
                let port = if pool == 0 { 80 } else { 81 };
                if let Some(listed) = static_real_servers(&mut document.pools[pool])
                    && listed.iter().all(|server| server.address != ip(*last))
                {
                    listed.push(RealServer::new(ip(*last), port, 1));
                }
            }),
            Event::DropRealServer(pool, server) => self.edit_document(|document| {
                let pool = pool.index(document.pools.len());
                if let Some(listed) = static_real_servers(&mut document.pools[pool])
                    && !listed.is_empty()
                {
                    listed.remove(server.index(listed.len()));
                }
            }),
            Event::AddService(port, vip) => self.edit_document(|document| {
                let vip = vip.get(&document.vips).name.clone();
                let name = format!("{vip}-{port}");
                let listen = Listen::Port { protocol: Protocol::Tcp, port: *port };
                let free = document.services.iter().all(|other| {
                    other.name != name && (&other.vip, &other.listen) != (&vip, &listen)
                });
                if free {
                    let pool = &document.pools[usize::from(*port) % document.pools.len()].name;
                    let service = Service::new(&name, &vip, *port, pool);
                    document.services.insert(document.services.len() / 2, service);
                }
            }),
            Event::DropService(service) => self.edit_document(|document| {
                if !document.services.is_empty() {
                    document.services.remove(service.index(document.services.len()));
                }
            }),
            Event::Reorder => self.edit_document(|document| {
                document.services.reverse();
                document.pools.rotate_left(1);
            }),
            Event::SetForwarding(service, server, mode) => self.edit_document(|document| {
                let mode = match mode {
                    0 => Forwarding::Dr,
                    1 => Forwarding::Nat,
                    _ => Forwarding::Tunnel(Encapsulation::Ipip),
                };
                let Some(server) = server else {
                    if !document.services.is_empty() {
                        let service = service.index(document.services.len());
                        document.services[service].forwarding = mode;
                    }
                    return;
                };
                let pool = service.index(document.pools.len());
                if let Some(listed) = static_real_servers(&mut document.pools[pool])
                    && !listed.is_empty()
                {
                    let server = server.index(listed.len());
                    listed[server].forwarding = Some(mode);
                }
            }),
            Event::SetPersistence(service, timeout) => self.edit_document(|document| {
                if !document.services.is_empty() {
                    let service = service.index(document.services.len());
                    let timeout = Duration::from_secs(*timeout);
                    document.services[service].persistence.timeout = timeout;
                }
            }),
            Event::AddVip(vip, last) => self.edit_document(|document| {
                let taken = document.vips.iter().any(|vip| vip.addresses.contains(&ip(*last)));
                let vip = vip.index(document.vips.len());
                if !taken {
                    document.vips[vip].addresses.push(ip(*last));
                }
            }),
            Event::SetAttach(vip, attach) => self.edit_document(|document| {
                let vip = vip.index(document.vips.len());
                document.vips[vip].attach = *attach;
            }),
            Event::SetMinHealthy(pool, min) => self.edit_document(|document| {
                let pool = pool.index(document.pools.len());
                document.pools[pool].min_healthy = *min;
            }),
            Event::SetSorryPool(pool, other, quorum, hysteresis) => {
                self.edit_document(|document| {
                    let pool = pool.index(document.pools.len());
                    let other = other.map(|other| other.get(&document.pools).name.clone());
                    let pool = &mut document.pools[pool];
                    // Ordering by name prevents cycles of sorry pools.
                    let other = other.filter(|other| *other > pool.name);
                    let (quorum, hysteresis) = (*quorum, *hysteresis);
                    pool.sorry = Some(Sorry { pool: other, quorum, hysteresis });
                });
            }
            Event::SetPoolPolicy(pool, [drain_on_failure, start_down, slow_start_enabled]) => self
                .edit_document(|document| {
                    let pool = pool.index(document.pools.len());
                    let pool = &mut document.pools[pool];
                    pool.on_failure =
                        if *drain_on_failure { OnFailure::Drain } else { OnFailure::Remove };
                    pool.new_servers = if *start_down { NewServers::Down } else { NewServers::Up };
                    pool.slow_start = slow_start_enabled.then_some(Duration::from_secs(30));
                }),
            Event::SetSlowStartShare(tenths) => {
                let shares = self.state.slow_starts();
                let shares =
                    shares.map(|share| SlowStartStep { tenths: *tenths, ..share }).collect();
                self.run_command(Command::SlowStart(shares));
            }
            Event::Discover(last_octets) => {
                let last_octets: BTreeSet<u8> = last_octets.iter().copied().collect();
                self.run_command(Command::Discovered(Discovered {
                    pool: "found".into(),
                    status: SourceStatus::Synced,
                    real_servers: last_octets
                        .into_iter()
                        .map(|last| real_server_at(last, 1))
                        .collect(),
                    unhealthy: [].into(),
                    unlisted: [].into(),
                    inherited: [].into(),
                    awaiting_vip: BTreeSet::new(),
                }));
            }
            Event::Health(pool, server, up) | Event::Suspect(pool, server, up) => {
                let document = Arc::clone(self.state.document());
                let pool = pool.get(&document.pools);
                let servers = self.state.real_servers(pool);
                if servers.is_empty() {
                    return;
                }
                let real_server = server.get(servers).socket_addr();
                let fault = (!up).then(|| "connection refused".to_owned());
                let pool = pool.name.clone();
                let command = if matches!(event, Event::Health(..)) {
                    Command::Health
                } else {
                    Command::Suspect
                };
                self.run_command(command(vec![HealthChange {
                    pool,
                    real_server,
                    fault: fault.map(Into::into),
                }]));
            }
            Event::Report(node, report) => {
                let current_digest = plan_node(&self.state, *node, false).real_server.digest();
                let (digest, fault) = match report {
                    Report::Confirmed => (current_digest, None),
                    Report::Fault => (current_digest, Some("arp_ignore is 0".to_owned())),
                    Report::WithDigest(other) => (*other, None),
                };
                self.run_command(Command::Ready(Readiness {
                    node: *node,
                    digest,
                    fault,
                    items: None,
                }));
            }
            Event::Drain(last, service, drained) => {
                let services = &self.state.document().services;
                let service = service.filter(|_| !services.is_empty());
                let service = service.map(|service| service.get(services).name.clone());
                self.set_drained(*last, service.as_deref(), *drained);
            }
            Event::SetOverride(last, verdict) => self.set_override(*last, *verdict),
            Event::Leave(last) => {
                let existing = self.state.members().find(|member| member.addresses == [ip(*last)]);
                if let Some(name) = existing.map(|member| member.name.clone()) {
                    self.run_command(Command::Remove { name, vacates: true });
                }
            }
            Event::Join(last) => self.run_command(Command::Admit(match last {
                3 => candidate("web-1", 3, &[Role::RealServer]),
                _ => candidate("lvs-2", 102, &[Role::Director, Role::RealServer]),
            })),
            Event::SetHolder(_) => {}
            Event::EmptyLogEntry => {
                self.log_index += 1;
                self.state.skip(self.log_index);
            }
        }
    }
}

fn differing_keys(left: &Table, right: &Table) -> BTreeSet<ServiceKey> {
    let keys = left.keys().chain(right.keys());
    keys.filter(|key| left.get(key) != right.get(key)).copied().collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn incremental_plan_equals_full_plan(
        events in prop::collection::vec(arb_event(), 1..40),
        ready in any::<bool>(),
    ) {
        let mut fleet = if ready { TestFleet::with_ready_nodes(initial_document()) } else { TestFleet::new(initial_document()) };
        // A node that rejoins gets a new ID.
        let mut planners: Vec<(NodeId, IncrementalPlanner)> =
            (1..8).map(|id| (NodeId(id), IncrementalPlanner::new(NodeId(id)))).collect();
        let mut is_holder = false;
        for (number, event) in events.iter().enumerate() {
            if let Event::SetHolder(hold) = event {
                is_holder = *hold;
            }
            fleet.apply_event(event);
            // Skip some updates, as a slow caller would, so that two changes arrive together.
            if number % 3 == 1 {
                continue;
            }
            let state = Arc::new(fleet.state.clone());
            for (node, planner) in &mut planners {
                let before = planner.plan();
                let holdings = Holdings::all_or_nothing(state.document(), is_holder);
                let change = planner.update_holding(&state, &holdings);
                let (incremental, from_scratch) = (planner.plan(), plan_node(&state, *node, is_holder));
                prop_assert_eq!(&*incremental, &from_scratch, "node {} after {:?}", node, event);
                if let Extent::Only(keys) = &change.services {
                    prop_assert_eq!(keys, &differing_keys(&before.table, &from_scratch.table), "{:?}", event);
                    prop_assert_eq!(change.revision, before.revision != from_scratch.revision);
                    let without_table = |plan: &NodePlan| NodePlan {
                        table: Table::new(),
                        revision: 0,
                        ..plan.clone()
                    };
                    prop_assert_eq!(change.others, without_table(&before) != without_table(&from_scratch), "{:?}", event);
                } else {
                    prop_assert_eq!(&*before, &NodePlan::default(), "only the first time");
                }
            }
        }
        weight_explanations::assert_explanations_match_plan(&fleet.state, is_holder);
        let parts = fleet.state.parts();
        prop_assert_eq!(State::from_parts(parts.clone()).map(|state| state.parts()), Ok(parts));
    }
}

#[test]
fn weight_change_reports_only_affected_service() {
    let mut fleet = TestFleet::with_ready_nodes(initial_document());
    let mut planner = IncrementalPlanner::new(LVS_1);
    planner.update_holding(&Arc::new(fleet.state.clone()), &Holdings::default());
    fleet.apply_event(&Event::EmptyLogEntry);
    let change = planner.update_holding(&Arc::new(fleet.state.clone()), &Holdings::default());
    assert!(change.is_none(), "{change:?}");
    fleet.edit_document(|document| {
        static_real_servers(&mut document.pools[1]).unwrap()[0].weight = 9;
    });
    let change = planner.update_holding(&Arc::new(fleet.state.clone()), &Holdings::default());
    let key = ServiceKey::Address { protocol: Protocol::Tcp, address: ip(100), port: 81 };
    let services = Extent::Only([key].into());
    assert_eq!(change, Change { services, others: false, revision: true });
}
