//! Tests the invariants of a diff on random kernel states and on common operational cases.

mod conntrack;
mod host;
mod paths;
mod preview;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use proptest::collection::{btree_map, btree_set};
use proptest::option;
use proptest::prelude::*;

use super::firewall_marks::tests as marks_of;
use crate::kernel_diff::ipvs_settings::WantedGlobals;
use crate::kernel_diff::*;
use crate::kernel_diff::{ConntrackAction, ConntrackRules, ObservedConntrack};
use crate::model::Protocol;

const ARP_IGNORE: &str = "net/ipv4/conf/all/arp_ignore";
const ARP_ANNOUNCE: &str = "net/ipv4/conf/all/arp_announce";
const SLOPPY_TCP: &str = "net/ipv4/vs/sloppy_tcp";

/// Applies an action to a minimal kernel model that returns the real kernel's errors.
pub(super) fn apply_action(kernel: &mut Observed, action: &Action) -> Result<(), &'static str> {
    match action {
        Action::Table(action) => apply_table_action(kernel, action),
        Action::Globals(action) => apply_globals_action(kernel, action),
        Action::Host(action) => apply_host_action(kernel, action),
        Action::Path(action) => paths::apply_path_action(kernel, action),
        Action::Conntrack(action) => {
            kernel.conntrack = match action {
                ConntrackAction::Set(rules) => {
                    ObservedConntrack::Present { digest: Some(rules.digest()) }
                }
                ConntrackAction::Clear => ObservedConntrack::Absent,
            };
            Ok(())
        }
        Action::Marks(MarksAction::Set(rules)) => {
            kernel.marks = firewall_marks::ObservedMarks::Present { rules: Some(rules.clone()) };
            Ok(())
        }
        Action::Marks(MarksAction::Clear) => {
            kernel.marks = firewall_marks::ObservedMarks::Absent;
            Ok(())
        }
    }
}

fn apply_table_action(kernel: &mut Observed, action: &TableAction) -> Result<(), &'static str> {
    match action {
        TableAction::AddService(key, spec) => {
            let table = kernel.table.as_mut().ok_or("ENOENT: no IPVS")?;
            if table.contains_key(key) {
                return Err("EEXIST");
            }
            let service = VirtualService {
                spec: spec.clone(),
                destinations: BTreeMap::new(),
                resting: [].into(),
            };
            table.insert(*key, service);
        }
        TableAction::SetService(key, spec) => service_mut(kernel, key)?.spec = spec.clone(),
        TableAction::RemoveService(key) => {
            let table = kernel.table.as_mut().ok_or("ENOENT: no IPVS")?;
            table.remove(key).ok_or("ESRCH")?;
        }
        TableAction::AddDestination(key, address, destination) => {
            let destinations = &mut service_mut(kernel, key)?.destinations;
            if destinations.insert(*address, *destination).is_some() {
                return Err("EEXIST");
            }
        }
        TableAction::SetDestination(key, address, destination) => {
            let current =
                service_mut(kernel, key)?.destinations.get_mut(address).ok_or("ENOENT")?;
            if current == destination {
                return Err("nothing to set");
            }
            *current = *destination;
        }
        TableAction::RemoveDestination(key, address) => {
            service_mut(kernel, key)?.destinations.remove(address).ok_or("ENOENT")?;
        }
    }
    Ok(())
}

fn apply_globals_action(kernel: &mut Observed, action: &GlobalsAction) -> Result<(), &'static str> {
    match action {
        GlobalsAction::SetTimeout { which, seconds } => {
            let globals = kernel.globals.as_mut().ok_or("ENOENT: no IPVS")?;
            let current = globals.timeouts.get_mut(*which);
            if *seconds == 0 || current == seconds {
                return Err("nothing to set");
            }
            *current = *seconds;
        }
        GlobalsAction::StartDaemon(daemon) => {
            let globals = kernel.globals.as_mut().ok_or("ENOENT: no IPVS")?;
            if !globals.daemons.is_empty() {
                return Err("one runs");
            }
            globals.daemons.push(SyncDaemon { max_length: 1472, ..daemon.clone() });
        }
        GlobalsAction::StopDaemon(role) => {
            let globals = kernel.globals.as_mut().ok_or("ENOENT: no IPVS")?;
            let before = globals.daemons.len();
            globals.daemons.retain(|daemon| daemon.role != *role);
            if globals.daemons.len() == before {
                return Err("ESRCH");
            }
        }
    }
    Ok(())
}

fn apply_host_action(kernel: &mut Observed, action: &HostAction) -> Result<(), &'static str> {
    match action {
        HostAction::AddAddress { interface, address } => {
            let fresh = marked_address(interface, *address);
            if kernel.addresses.contains(&unmarked_address(interface, *address))
                || !kernel.addresses.insert(fresh)
            {
                return Err("EEXIST");
            }
        }
        HostAction::RemoveAddress { interface, address } => {
            let found = [true, false]
                .map(|marked| kernel.addresses.remove(&host_address(interface, *address, marked)));
            if !found.contains(&true) {
                return Err("EADDRNOTAVAIL");
            }
        }
        HostAction::SetSysctl { name, value } => {
            let current = kernel.sysctls.get_mut(name).ok_or("ENOENT")?;
            if current == value {
                return Err("nothing to set");
            }
            *current = *value;
        }
    }
    Ok(())
}

fn service_mut<'a>(
    kernel: &'a mut Observed,
    key: &ServiceKey,
) -> Result<&'a mut VirtualService, &'static str> {
    kernel.table.as_mut().ok_or("ENOENT: no IPVS")?.get_mut(key).ok_or("ESRCH")
}

pub(super) fn marked_address(interface: &str, address: IpAddr) -> Address {
    host_address(interface, address, true)
}

fn unmarked_address(interface: &str, address: IpAddr) -> Address {
    host_address(interface, address, false)
}

fn host_address(interface: &str, address: IpAddr, marked: bool) -> Address {
    let prefix = if address.is_ipv4() { 32 } else { 128 };
    Address { interface: interface.into(), address, prefix, marked }
}

fn ip(last: u8) -> IpAddr {
    Ipv4Addr::new(192, 0, 2, last).into()
}

fn service_key(last: u8) -> ServiceKey {
    match last {
        9 => ServiceKey::Mark { ipv6: false, mark: 9 },
        _ => ServiceKey::Address { protocol: Protocol::Tcp, address: ip(last), port: 80 },
    }
}

fn real_server_addr(last: u8) -> SocketAddr {
    SocketAddr::new(ip(last), 80)
}

fn dest(weight: u32) -> Destination {
    Destination { weight, method: Method::Route, upper: 0, lower: 0 }
}

fn spec(scheduler: &str) -> ServiceSpec {
    ServiceSpec {
        scheduler: scheduler.into(),
        flags: 0,
        timeout: 0,
        netmask: u32::MAX,
        engine: None,
    }
}

fn arb_service_key() -> impl Strategy<Value = ServiceKey> {
    prop_oneof![Just(service_key(100)), Just(service_key(101)), Just(service_key(9))]
}

fn arb_table() -> impl Strategy<Value = Table> {
    let destination = (0u32..3, prop_oneof![Just(Method::Route), Just(Method::Masq)]);
    let destination =
        destination.prop_map(|(weight, method)| Destination { weight, method, upper: 0, lower: 0 });
    let destinations = btree_map((1u8..5).prop_map(real_server_addr), destination, 0..4);
    let service =
        (prop_oneof![Just("wlc"), Just("rr")], destinations).prop_map(|(name, destinations)| {
            VirtualService { spec: spec(name), destinations, resting: [].into() }
        });
    btree_map(arb_service_key(), service, 0..4)
}

fn arb_sysctl() -> impl Strategy<Value = Sysctl> {
    prop_oneof![Just(Sysctl(ARP_IGNORE.into())), Just(Sysctl(ARP_ANNOUNCE.into()))]
}

fn arb_interface() -> impl Strategy<Value = String> {
    prop_oneof![Just("lo".to_owned()), Just("eth0".to_owned())]
}

/// Generates addresses that are unique by interface, address and prefix length, as in a kernel.
fn arb_addresses() -> impl Strategy<Value = BTreeSet<Address>> {
    let entry = (arb_interface(), (100u8..104).prop_map(ip), prop_oneof![Just(24u8), Just(32)]);
    btree_map(entry, any::<bool>(), 0..6).prop_map(|entries| {
        let entries = entries.into_iter();
        entries
            .map(|((interface, address, prefix), marked)| Address {
                interface,
                address,
                prefix,
                marked,
            })
            .collect()
    })
}

fn arb_observed() -> impl Strategy<Value = Observed> {
    let tables = prop_oneof![9 => arb_table().prop_map(Some), 1 => Just(None)];
    let sysctls = prop_oneof![
        9 => (0i64..4, 0i64..4).prop_map(|(ignore, announce)| {
            BTreeMap::from([(Sysctl(ARP_IGNORE.into()), ignore), (Sysctl(ARP_ANNOUNCE.into()), announce)])
        }),
        1 => btree_map(arb_sysctl(), 0i64..4, 0..2),
    ];
    (tables, arb_addresses(), sysctls, arb_globals(), 0i64..2, marks_of::arb_observed_marks())
        .prop_map(|(table, addresses, mut sysctls, globals, sloppy, marks)| {
            let globals = table.as_ref().map(|_| globals);
            if table.is_some() {
                sysctls.insert(Sysctl(SLOPPY_TCP.into()), sloppy);
            }
            Observed { table, addresses, sysctls, globals, marks, ..Observed::default() }
        })
}

fn arb_globals() -> impl Strategy<Value = Globals> {
    let timeouts = (1u32..4, 1u32..4, 1u32..4);
    (timeouts, option::of(arb_daemon())).prop_map(|((tcp, tcp_fin, udp), daemon)| Globals {
        timeouts: ipvs_settings::Timeouts { tcp, tcp_fin, udp },
        daemons: daemon
            .map(|daemon| SyncDaemon { max_length: 1472, ..daemon })
            .into_iter()
            .collect(),
    })
}

fn arb_daemon() -> impl Strategy<Value = SyncDaemon> {
    let role = prop_oneof![Just(SyncRole::Master), Just(SyncRole::Backup)];
    (role, 0u32..2).prop_map(|(role, sync_id)| SyncDaemon {
        role,
        interface: "eth0".into(),
        sync_id,
        max_length: 0,
        group: None,
        port: 0,
        ttl: 0,
    })
}

fn arb_timeout() -> impl Strategy<Value = Timeout> {
    prop_oneof![Just(Timeout::Tcp), Just(Timeout::TcpFin), Just(Timeout::Udp)]
}

/// Returns the minimum ARP sysctl values required before `addresses` are added to `lo`.
fn required_arp_sysctls(addresses: &BTreeSet<IpAddr>) -> BTreeMap<Sysctl, i64> {
    let needed = [(Sysctl(ARP_IGNORE.into()), 1), (Sysctl(ARP_ANNOUNCE.into()), 2)];
    if addresses.is_empty() { BTreeMap::new() } else { needed.into() }
}

fn arb_director_settings() -> impl Strategy<Value = DirectorSettings> {
    let timeouts = btree_map(arb_timeout(), 1u32..4, 0..3);
    let addresses = btree_set((102u8..106).prop_map(ip), 0..3);
    let parts =
        (timeouts, option::of(arb_daemon()), option::of(0i64..2), addresses, marks_of::arb_marks());
    parts.prop_map(|(timeouts, daemon, sloppy, addresses, marks)| {
        let arp_settings = required_arp_sysctls(&addresses)
            .into_iter()
            .map(|(name, min)| (name, Want::AtLeast(min)));
        let sloppy = sloppy.map(|value| (Sysctl(SLOPPY_TCP.into()), Want::Exactly(value)));
        DirectorSettings {
            globals: WantedGlobals { timeouts, daemon, ..WantedGlobals::default() },
            sysctls: sloppy.into_iter().chain(arp_settings).collect(),
            marks,
            conntrack: ConntrackRules::default(),
            addresses,
            ..DirectorSettings::default()
        }
    })
}

fn arb_node_plan() -> impl Strategy<Value = NodePlan> {
    let vips = btree_set((100u8..104).prop_map(ip), 0..4);
    (arb_table(), vips, arb_director_settings()).prop_map(|(table, addresses, director)| {
        let sysctls = required_arp_sysctls(&addresses);
        let real_server = RealServerConfig { addresses, sysctls, ..RealServerConfig::default() };
        NodePlan { revision: 7, table, real_server, director, vips: vec![] }
    })
}

fn arb_owned() -> impl Strategy<Value = Owned> {
    let change = (0i64..2, 1i64..3).prop_map(|(before, ours)| SettingChange { before, ours });
    (
        btree_set(arb_service_key(), 0..4),
        btree_set((arb_interface(), (100u8..104).prop_map(ip)), 0..4),
        btree_map(arb_sysctl(), change.clone(), 0..3),
        btree_map(arb_timeout(), change, 0..3),
        option::of(arb_daemon()),
        any::<bool>(),
    )
        .prop_map(|(services, addresses, sysctls, timeouts, daemon, marks)| Owned {
            found: Default::default(),
            marks,
            services,
            addresses,
            sysctls,
            timeouts,
            daemons: daemon.into_iter().collect(),
            ..Owned::default()
        })
}

fn has_weighted_real_server(table: Option<&Table>, key: &ServiceKey) -> bool {
    table.and_then(|table| table.get(key)).is_some_and(|service| {
        service.destinations.values().any(|destination| destination.weight > 0)
    })
}

/// Returns the ARP sysctls that the real server and director roles need together.
fn plan_arp_sysctls(plan: &NodePlan) -> BTreeMap<Sysctl, i64> {
    let NodePlan { real_server, director, .. } = plan;
    required_arp_sysctls(&real_server.addresses.union(&director.addresses).copied().collect())
}

fn are_arp_sysctls_set(kernel: &Observed, plan: &NodePlan) -> bool {
    let needed = plan_arp_sysctls(plan);
    needed.iter().all(|(name, min)| kernel.sysctls.get(name).is_some_and(|v| v >= min))
}

/// Whether the address is on `lo` and the plan requires it there.
fn is_planned(address: &Address, plan: &NodePlan) -> bool {
    let NodePlan { real_server, director, .. } = plan;
    let mut all = real_server.addresses.union(&director.addresses);
    address.interface == "lo" && all.any(|planned| *planned == address.address)
}

/// Whether the diff must leave the address alone, because it is neither a planned nor an owned host address.
fn is_foreign(address: &Address, plan: &NodePlan, owned: &Owned) -> bool {
    let entry = (address.interface.clone(), address.address);
    let is_host = address.prefix == 32;
    let planned = is_planned(address, plan);
    let is_owned =
        address.interface == "lo" && (address.marked || owned.addresses.contains(&entry));
    !(is_host && (planned || is_owned))
}

fn is_recorded(action: &Action, record: &Owned) -> bool {
    match action {
        Action::Table(action) => record.services.contains(action.service()),
        Action::Globals(action) => match action {
            GlobalsAction::SetTimeout { which, .. } => record.timeouts.contains_key(which),
            GlobalsAction::StartDaemon(daemon) => record.daemons.contains(daemon),
            GlobalsAction::StopDaemon(role) => {
                record.daemons.iter().any(|daemon| daemon.role == *role)
            }
        },
        Action::Host(action) => match action {
            HostAction::AddAddress { interface, address }
            | HostAction::RemoveAddress { interface, address } => {
                record.addresses.contains(&(interface.clone(), *address))
            }
            HostAction::SetSysctl { name, .. } => record.sysctls.contains_key(name),
        },
        Action::Path(action) => paths::is_recorded(action, &record.paths),
        Action::Marks(_) => record.marks,
        Action::Conntrack(_) => record.conntrack,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn ops_are_valid_converge_and_leave_foreign_objects_alone(
        before in arb_observed(), plan in arb_node_plan(), owned in arb_owned(),
    ) {
        let result = diff(&before, &plan, &owned);
        let mut kernel = before.clone();
        for op in &result.ops {
            prop_assert!(is_recorded(&op.action, &result.record), "{} is not in the record", op.action);
            prop_assert!(!op.reason.is_empty());
            if matches!(op.action, Action::Host(HostAction::AddAddress { .. })) {
                prop_assert!(are_arp_sysctls_set(&kernel, &plan), "{} before its sysctls", op.action);
            }
            if let Err(error) = apply_action(&mut kernel, &op.action) {
                prop_assert!(false, "{}: {error}", op.action);
            }
            for key in plan.table.keys() {
                if has_weighted_real_server(before.table.as_ref(), key) && has_weighted_real_server(Some(&plan.table), key) {
                    prop_assert!(has_weighted_real_server(kernel.table.as_ref(), key), "{} left {key} bare", op.action);
                }
            }
        }

        if let (Some(before), Some(after)) = (&before.table, &kernel.table) {
            let mut expected = plan.table.clone();
            let foreign = before.iter()
                .filter(|(key, _)| !plan.table.contains_key(key) && !owned.services.contains(key));
            expected.extend(foreign.clone().map(|(key, service)| (*key, service.clone())));
            prop_assert_eq!(after, &expected);
            prop_assert_eq!(&result.foreign, &foreign.map(|(key, _)| *key).collect());
        }
        for address in before.addresses.iter().filter(|address| is_foreign(address, &plan, &owned)) {
            prop_assert!(kernel.addresses.contains(address), "{address:?} is foreign and gone");
        }
        let is_unreadable = |name: &Sysctl| !before.sysctls.contains_key(name);
        let needed = plan_arp_sysctls(&plan);
        let unreadable = needed.keys().any(is_unreadable);
        let (server, director) = (&plan.real_server, &plan.director);
        let all_readable = |addresses| !required_arp_sysctls(addresses).keys().any(is_unreadable);
        // An unreadable sysctl of one role also withholds the other role's addresses.
        if !unreadable || !all_readable(&server.addresses) {
            prop_assert_eq!(real_server_fault(&kernel, server).is_none(), all_readable(&server.addresses));
        }
        if !unreadable || !all_readable(&director.addresses) {
            prop_assert_eq!(director_fault(&kernel, director).is_none(), all_readable(&director.addresses));
        }
        let (daemons, others): (Vec<_>, Vec<_>) =
            result.withheld.iter().partition(|line| line.contains("sync daemon"));
        let marks = |line: &&&String| line.contains("nft delete table");
        let is_foreign_table = !owned.marks && before.marks != firewall_marks::ObservedMarks::Absent;
        prop_assert!(unreadable || others.iter().filter(marks).count() == others.len());
        prop_assert!(is_foreign_table || others.iter().filter(marks).count() == 0);
        if let (Some(before), Some(after)) = (&before.globals, &kernel.globals) {
            let running = |daemon: &SyncDaemon| SyncDaemon { max_length: 1472, ..daemon.clone() };
            let desired = plan.director.globals.daemon.as_ref().map(running);
            let is_owned = |daemon: &SyncDaemon| owned.daemons.iter().any(|recorded| running(recorded) == *daemon);
            let foreign: Vec<_> = before.daemons.iter()
                .filter(|daemon| Some(*daemon) != desired.as_ref() && !is_owned(daemon)).collect();
            prop_assert!(foreign.iter().all(|daemon| after.daemons.contains(daemon)), "a foreign daemon was stopped");
            prop_assert_eq!(daemons.is_empty(), foreign.is_empty() || desired.is_none());
            if foreign.is_empty() {
                prop_assert_eq!(&after.daemons, &desired.into_iter().collect::<Vec<_>>());
            }
            for (which, seconds) in &plan.director.globals.timeouts {
                prop_assert_eq!(after.timeouts.get(*which), *seconds);
            }
        }
        if let (Some(want), Some(value)) =
            (plan.director.sysctls.get(&Sysctl(SLOPPY_TCP.into())), kernel.sysctls.get(&Sysctl(SLOPPY_TCP.into())))
        {
            prop_assert!(want.accepts(*value));
        }
        for (name, value) in kernel.sysctls.iter().filter(|(name, _)| name.0 != SLOPPY_TCP) {
            let required = needed.get(name).copied().unwrap_or(i64::MIN);
            let restored = owned.sysctls.get(name).map(|raised| raised.before);
            let original = before.sysctls[name];
            prop_assert!(*value == original || *value == required || Some(*value) == restored);
            prop_assert!(*value >= original || required == i64::MIN, "{name} was lowered while it is needed");
        }

        let desired = &plan.director.marks;
        if !desired.is_empty() && (owned.marks || before.marks == firewall_marks::ObservedMarks::Absent) {
            prop_assert_eq!(&kernel.marks, &firewall_marks::ObservedMarks::Present { rules: Some(desired.clone()) });
        } else if !owned.marks {
            prop_assert_eq!(&kernel.marks, &before.marks, "another's table");
        }

        for record in [&result.settled, &result.record] {
            let again = diff(&kernel, &plan, record);
            prop_assert_eq!(&again.ops, &vec![]);
            prop_assert_eq!(&again.settled, &result.settled);
        }
        prop_assert_eq!(diff(&kernel, &plan, &result.settled).record, result.settled);
    }

    #[test]
    fn partial_diff_equals_full_diff_after_convergence(
        before in arb_observed(), plan in arb_node_plan(), next in arb_node_plan(), owned in arb_owned(), externally_removed in any::<bool>(),
    ) {
        let first = diff(&before, &plan, &owned);
        let mut kernel = before;
        for op in &first.ops {
            apply_action(&mut kernel, &op.action).unwrap();
        }
        let keys = plan.table.keys().chain(next.table.keys()).copied();
        let keys: BTreeSet<_> = keys.filter(|key| plan.table.get(key) != next.table.get(key)).collect();
        if let Some(table) = kernel.table.as_mut().filter(|_| externally_removed) {
            // Another program removed the services that are about to change, and the observation reflects that.
            table.retain(|key, _| !keys.contains(key));
        }
        let full = diff(&kernel, &next, &first.settled);
        let partial = diff_within(&Extent::Only(keys.clone()), &kernel, &next, &first.settled);
        prop_assert_eq!(&partial.ops, &full.ops);
        prop_assert_eq!((&partial.record, &partial.settled), (&full.record, &full.settled));
        let foreign = first.foreign.difference(&keys).chain(&partial.foreign).copied();
        prop_assert_eq!(foreign.collect::<BTreeSet<_>>(), full.foreign);
    }

    #[test]
    fn ops_in_one_batch_do_not_block_each_other(
        before in arb_observed(), plan in arb_node_plan(), owned in arb_owned(),
    ) {
        let result = diff(&before, &plan, &owned);
        let mut offset = 0;
        for batch in batches(&result.ops) {
            for (left, right) in batch.iter().flat_map(|left| batch.iter().map(move |right| (left, right))) {
                prop_assert!(!blocks(&left.action, &right.action), "{} and {}", left.action, right.action);
            }
            prop_assert_eq!(batch, &result.ops[offset..offset + batch.len()], "in the plan's order");
            offset += batch.len();
        }
        prop_assert_eq!(offset, result.ops.len(), "none is left out");
    }

    #[test]
    fn indexed_failure_lookup_matches_linear_search(
        before in arb_observed(), plan in arb_node_plan(), owned in arb_owned(), failure_bits in any::<u64>(),
    ) {
        let result = diff(&before, &plan, &owned);
        let mut failed = Failed::default();
        let mut list: Vec<&Action> = vec![];
        for (index, op) in result.ops.iter().enumerate() {
            let cause = list.iter().find(|failed| blocks(failed, &op.action));
            prop_assert_eq!(failed.cause(&op.action).is_some(), cause.is_some(), "{}", op.action);
            if cause.is_some() || failure_bits >> (index % 64) & 1 == 1 {
                failed.record(&op.action);
                list.push(&op.action);
            }
        }
    }

    #[test]
    fn crash_after_any_op_converges_to_same_state(
        before in arb_observed(), plan in arb_node_plan(), owned in arb_owned(), ops_before_crash in 0usize..20,
    ) {
        let result = diff(&before, &plan, &owned);
        let mut uninterrupted = before.clone();
        for op in &result.ops {
            apply_action(&mut uninterrupted, &op.action).unwrap();
        }
        let mut kernel = before;
        for op in result.ops.iter().take(ops_before_crash) {
            apply_action(&mut kernel, &op.action).unwrap();
        }
        for op in diff(&kernel, &plan, &result.record).ops {
            apply_action(&mut kernel, &op.action).unwrap();
        }
        prop_assert_eq!(kernel, uninterrupted);
    }

    #[test]
    fn teardown_restores_original_kernel_state(before in arb_observed(), plan in arb_node_plan()) {
        // A machine that lvsmesh has never touched, and on which nothing has to be adopted.
        let mut before = before;
        before.addresses.retain(|address| !(address.marked || is_planned(address, &plan)));
        // With a subnet of its own, the interface has no copy of a VIP that depends on the ARP sysctls.
        let address = [198, 51, 100, 1].into();
        before.addresses.insert(Address { interface: "eth0".into(), address, prefix: 24, marked: false });
        if let Some(table) = &mut before.table {
            table.retain(|key, _| !plan.table.contains_key(key));
        }
        if let (Some(globals), Some(desired)) = (&mut before.globals, &plan.director.globals.daemon) {
            globals.daemons.retain(|daemon| daemon.role != desired.role);
        }
        if before.marks == (firewall_marks::ObservedMarks::Present { rules: Some(plan.director.marks.clone()) }) {
            before.marks = firewall_marks::ObservedMarks::Absent;
        }

        let setup = diff(&before, &plan, &Owned::default());
        let mut kernel = before.clone();
        for op in &setup.ops {
            apply_action(&mut kernel, &op.action).unwrap();
        }
        let cleanup = teardown(&kernel, &setup.settled);
        for op in &cleanup.ops {
            let restores = matches!(op.action, Action::Host(HostAction::SetSysctl { .. }));
            let remains = kernel.addresses.iter().any(|address| address.marked);
            prop_assert!(!(restores && remains), "{} while a VIP is on lo", op.action);
            apply_action(&mut kernel, &op.action).unwrap();
        }
        prop_assert_eq!(&kernel, &before);
        if before.table.is_some() {
            prop_assert_eq!(cleanup.settled, Owned::default());
        }
    }
}

fn format_ops(plan: &Plan) -> String {
    plan.ops.iter().map(|op| format!("{}: {}\n", op.action, op.reason)).collect()
}

#[test]
fn table_diff_lists_ops_with_reasons() {
    let virtual_service = |scheduler, destinations: &[(u8, u32)]| VirtualService {
        spec: spec(scheduler),
        destinations: destinations
            .iter()
            .map(|&(last, weight)| (real_server_addr(last), dest(weight)))
            .collect(),
        resting: [].into(),
    };
    let observed = Observed {
        table: Some(
            [
                (service_key(100), virtual_service("rr", &[(1, 1), (2, 1), (3, 0)])),
                (service_key(9), virtual_service("rr", &[(1, 1)])),
                (service_key(102), virtual_service("wlc", &[])),
            ]
            .into(),
        ),
        ..Observed::default()
    };
    let plan = NodePlan {
        revision: 8,
        table: [
            (service_key(100), virtual_service("wlc", &[(2, 0), (3, 3), (4, 3)])),
            (service_key(101), virtual_service("wlc", &[])),
        ]
        .into(),
        ..NodePlan::default()
    };
    let owned = Owned { services: [service_key(101), service_key(102)].into(), ..Owned::default() };
    let plan = diff(&observed, &plan, &owned);
    insta::assert_snapshot!(format_ops(&plan), @r"
    set service tcp 192.0.2.100:80 to wlc: scheduler is rr, should be wlc
    add service tcp 192.0.2.101:80 (wlc): created by lvsmesh, but missing from the kernel
    set real server 192.0.2.3:80 of tcp 192.0.2.100:80 to weight 3, route: weight is 0, should be 3
    add real server 192.0.2.4:80 to tcp 192.0.2.100:80 (weight 3, route): in the table of revision 8
    set real server 192.0.2.2:80 of tcp 192.0.2.100:80 to weight 0, route: weight is 1, should be 0
    remove real server 192.0.2.1:80 from tcp 192.0.2.100:80: not in the table of revision 8
    remove service tcp 192.0.2.102:80: created by lvsmesh, and not in the table of revision 8
    ");
    assert_eq!(plan.foreign, BTreeSet::from([service_key(9)]));
}

#[test]
fn failed_op_blocks_only_dependent_ops() {
    let set_sysctl = HostAction::SetSysctl { name: Sysctl(ARP_IGNORE.into()), value: 1 }.into();
    let add_vip = HostAction::AddAddress { interface: "lo".into(), address: ip(100) }.into();
    let remove_vip = HostAction::RemoveAddress { interface: "lo".into(), address: ip(100) }.into();
    let add_service = TableAction::AddService(service_key(100), spec("rr")).into();
    let remove_service = TableAction::RemoveService(service_key(100)).into();
    let add_server =
        TableAction::AddDestination(service_key(100), real_server_addr(1), dest(1)).into();
    let drain = TableAction::SetDestination(service_key(100), real_server_addr(2), dest(0)).into();
    let remove_server =
        TableAction::RemoveDestination(service_key(100), real_server_addr(2)).into();
    let remove_unrelated =
        TableAction::RemoveDestination(service_key(101), real_server_addr(2)).into();
    #[rustfmt::skip]
    let cases = [
        ("a VIP without its sysctls answers ARP",   &set_sysctl,  &add_vip,   true),
        ("the same on the way out",                 &remove_vip, &set_sysctl, true),
        ("no service, no real server",              &add_service,    &add_server,  true),
        ("the old one stays",                       &add_server,   &remove_server,  true),
        ("and keeps its weight",                    &add_server,   &drain, true),
        ("a drain that failed replaces nothing",    &drain,  &remove_server,  false),
        ("another service goes on",                 &add_server,   &remove_unrelated, false),
        ("one bad real server stops no other",      &add_server,   &add_server,  false),
        ("a loop",                                  &remove_service,   &add_vip,   true),
        ("unrelated",                               &remove_server,   &add_vip,   false),
    ];
    for (case, failed, next, blocked) in cases {
        assert_eq!(blocks(failed, next), blocked, "{case}");
    }
}
