//! An in-memory kernel for tests. It rejects the same requests as Linux, with the same error numbers.

mod tunnels_and_routes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lvsmesh_core::kernel_diff::firewall_marks::ObservedMarks;
use lvsmesh_core::kernel_diff::forwarding::ObservedPaths;
use lvsmesh_core::kernel_diff::ipvs_settings::Timeouts;
use lvsmesh_core::kernel_diff::{
    Action, Address, Destination, Globals, GlobalsAction, HostAction, MarksAction, Method,
    Observed, ServiceKey, ServiceSpec, SyncDaemon, Sysctl, Table, TableAction, VirtualService,
};
use lvsmesh_core::kernel_diff::{ConntrackAction, ConntrackRules, ObservedConntrack};
use lvsmesh_core::model::Scheduler;

use crate::error::{Errno, KernelError, describe_action};
use crate::{Kernel, Scope};

/// An in-memory kernel. Clones share state, so a test can keep one to inject drift and to inspect the agent's changes.
#[derive(Clone, Debug)]
pub struct FakeKernel {
    state: Arc<Mutex<FakeState>>,
}

/// The state of a [`FakeKernel`]. Tests may change any field.
#[derive(Clone, Debug)]
pub struct FakeState {
    /// The IPVS table, or `None` for a kernel without IPVS.
    pub table: Option<Table>,
    /// IPVS timeouts and sync daemons.
    pub globals: Globals,
    pub interfaces: BTreeSet<String>,
    pub addresses: BTreeSet<Address>,
    pub sysctls: BTreeMap<Sysctl, i64>,
    /// Tunnel endpoints and return routes.
    pub paths: ObservedPaths,
    /// Firewall mark rules, initially absent.
    pub marks: ObservedMarks,
    /// Rules for `notrack` and source NAT, initially absent.
    pub conntrack: ObservedConntrack,
    /// Whether the sync daemons of the copy are guarded.
    pub has_copy_guard: bool,
    /// Injected failure of every change to that guard.
    pub refuses_copy_guard: bool,
    /// Operations that succeeded, in order.
    pub performed: Vec<Action>,
    /// Injected failure: how many operations to let through first (0 fails the next one), and the error. Resets to
    /// `None` when it fires.
    pub fail_after: Option<(usize, Errno)>,
    /// Schedulers whose module is missing. A service that uses one is rejected.
    pub missing_schedulers: BTreeSet<String>,
    /// Error for the next read of any kernel state. Resets to `None` when it fires.
    pub fail_observation: Option<Errno>,
    /// Number of upcoming operations whose response is lost. They take effect but fail with `ENOBUFS`.
    pub lose_answers: usize,
    /// Number of operations until a simulated crash, after which every request times out and has no effect. `None`
    /// disables the crash.
    pub dies_after: Option<usize>,
    /// While this is set, operations block without a response.
    pub stalled: bool,
    /// Reads of the IPVS table, for tests that check how little the agent reads.
    pub reads: Reads,
    /// Number of reads of the state outside the IPVS table.
    pub host_reads: usize,
    pub has_other_vrrp_daemon: bool,
    /// Number of times that untranslated UDP flows were reset.
    pub flow_resets: usize,
}

/// A record of IPVS table reads since the last reset to the default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reads {
    /// Number of full table dumps.
    pub whole: usize,
    /// Number of dumps of the service list.
    pub lists: usize,
    /// The services that were read individually, in order.
    pub services: Vec<ServiceKey>,
}

impl FakeKernel {
    /// Creates a kernel with IPVS at its default settings, forwarding off, `lo` with the loopback addresses, and
    /// `interfaces`. Every interface, `all` and `default` have `arp_ignore` and `arp_announce` at 0 and
    /// `send_redirects` at 1.
    #[must_use]
    pub fn new(interfaces: &[&str]) -> Self {
        let mut state = FakeState {
            table: Some(Table::new()),
            globals: Globals {
                timeouts: Timeouts { tcp: 900, tcp_fin: 120, udp: 300 },
                daemons: vec![],
            },
            interfaces: interfaces.iter().copied().chain(["lo"]).map(Into::into).collect(),
            addresses: BTreeSet::new(),
            sysctls: BTreeMap::new(),
            paths: ObservedPaths { ports: Some(BTreeMap::new()), ..ObservedPaths::default() },
            marks: ObservedMarks::Absent,
            conntrack: ObservedConntrack::Absent,
            performed: Vec::new(),
            fail_after: None,
            missing_schedulers: BTreeSet::new(),
            fail_observation: None,
            lose_answers: 0,
            dies_after: None,
            stalled: false,
            reads: Reads::default(),
            host_reads: 0,
            has_other_vrrp_daemon: false,
            has_copy_guard: false,
            refuses_copy_guard: false,
            flow_resets: 0,
        };
        for (address, prefix) in [(IpAddr::from([127, 0, 0, 1]), 8), (IpAddr::from(LOOPBACK6), 128)]
        {
            let interface = "lo".into();
            state.addresses.insert(Address { interface, address, prefix, marked: false });
        }
        for interface in state.interfaces.iter().map(String::as_str).chain(["all", "default"]) {
            for (key, value) in [("arp_ignore", 0), ("arp_announce", 0), ("send_redirects", 1)] {
                state.sysctls.insert(Sysctl(format!("net/ipv4/conf/{interface}/{key}")), value);
            }
        }
        for name in ["net/ipv4/ip_forward", "net/ipv6/conf/all/forwarding"] {
            state.sysctls.insert(Sysctl(name.into()), 0);
        }
        for setting in lvsmesh_core::model::ipvs::SETTINGS {
            let name = Sysctl(format!("net/ipv4/vs/{}", setting.name));
            state.sysctls.insert(name, setting.default);
        }
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Removes the IPVS table and the IPVS sysctls.
    #[must_use]
    pub fn without_ipvs(self) -> Self {
        let mut state = self.state();
        state.table = None;
        state.sysctls.retain(|name, _| !name.0.starts_with("net/ipv4/vs/"));
        drop(state);
        self
    }

    /// Locks and returns the state. Drop the guard before the next `await`.
    pub fn state(&self) -> MutexGuard<'_, FakeState> {
        // Ignore poisoning: the test that panicked has already failed.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the `nth` operation from now fail with `errno` and have no effect. 1 is the next operation.
    ///
    /// # Panics
    ///
    /// If `nth` is 0.
    pub fn fail(&self, nth: usize, errno: Errno) {
        assert!(nth > 0, "operations are counted from 1");
        self.state().fail_after = Some((nth - 1, errno));
    }
}

const LOOPBACK6: [u8; 16] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];

impl Kernel for FakeKernel {
    async fn has_other_vrrp_daemon(&mut self) -> bool {
        self.state().has_other_vrrp_daemon
    }

    async fn set_copy_guard(&mut self, is_wanted: bool) -> Result<(), KernelError> {
        let mut state = self.state();
        if state.refuses_copy_guard {
            return Err(KernelError::refused(
                "set nftables table",
                "inet lvsmesh_copy",
                Errno::EPERM,
            ));
        }
        state.has_copy_guard = is_wanted;
        Ok(())
    }

    fn reset_untranslated_flows(&mut self, _rules: &ConntrackRules) {
        self.state().flow_resets += 1;
    }

    async fn observe(&mut self, scope: &Scope) -> Result<Observed, KernelError> {
        let mut state = self.state();
        state.fail_read_if_injected("addresses")?;
        state.reads.whole += usize::from(scope.ipvs);
        state.host_reads += 1;
        Ok(Observed {
            table: if scope.ipvs { state.table.clone() } else { None },
            addresses: state.addresses.clone(),
            globals: state.table.as_ref().filter(|_| scope.globals).map(|_| state.globals.clone()),
            sysctls: scope
                .sysctls_to_read(&state.addresses)
                .iter()
                .filter_map(|name| Some((name.clone(), *state.sysctls.get(name)?)))
                .collect(),
            // The fake has no routes to real servers.
            reply_sysctls: BTreeSet::new(),
            marks: if scope.marks { state.marks.clone() } else { ObservedMarks::Unasked },
            conntrack: if scope.conntrack {
                state.conntrack.clone()
            } else {
                ObservedConntrack::Unasked
            },
            paths: ObservedPaths {
                ports: state.paths.ports.clone().filter(|_| scope.gue),
                ..if scope.paths { state.paths.clone() } else { ObservedPaths::default() }
            },
        })
    }

    async fn perform(&mut self, action: &Action) -> Result<(), KernelError> {
        while self.state().stalled {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        let mut state = self.state();
        match &mut state.dies_after {
            Some(0) => return Err(timeout_error(action)),
            Some(remaining) => *remaining -= 1,
            None => {}
        }
        let outcome = match state.fail_after.take() {
            Some((0, errno)) => Err(Refusal::Errno(errno)),
            pending_failure => {
                state.fail_after = pending_failure.map(|(remaining, errno)| (remaining - 1, errno));
                state.apply_action(action)
            }
        };
        match outcome {
            Ok(()) => {
                state.performed.push(action.clone());
                if state.lose_answers > 0 {
                    state.lose_answers -= 1;
                    let (operation, object) = describe_action(action);
                    return Err(KernelError::refused(operation, object, Errno::ENOBUFS));
                }
                Ok(())
            }
            Err(Refusal::NoIpvs) => Err(KernelError::IpvsMissing),
            Err(Refusal::Errno(errno)) => {
                let (operation, object) = describe_action(action);
                Err(KernelError::refused(operation, object, errno))
            }
        }
    }

    async fn perform_all(&mut self, actions: &[&Action]) -> Vec<Result<(), KernelError>> {
        let mut outcomes = Vec::with_capacity(actions.len());
        for action in actions {
            outcomes.push(self.perform(action).await);
        }
        outcomes
    }

    async fn services(&mut self) -> Result<Option<BTreeMap<ServiceKey, ServiceSpec>>, KernelError> {
        let mut state = self.state();
        state.fail_read_if_injected("IPVS services")?;
        state.reads.lists += 1;
        let table = state.table.as_ref();
        Ok(table
            .map(|table| table.iter().map(|(key, service)| (*key, service.spec.clone())).collect()))
    }

    async fn read_services(
        &mut self,
        keys: &BTreeSet<ServiceKey>,
    ) -> Result<Option<Table>, KernelError> {
        let mut state = self.state();
        state.fail_read_if_injected("IPVS services")?;
        state.reads.services.extend(keys);
        let table = state.table.as_ref();
        Ok(table.map(|table| {
            let selected = keys.iter().filter_map(|key| Some((*key, table.get(key)?.clone())));
            selected.collect()
        }))
    }
}

fn timeout_error(action: &Action) -> KernelError {
    let (operation, object) = describe_action(action);
    KernelError::timed_out(operation, object)
}

enum Refusal {
    NoIpvs,
    Errno(Errno),
}

impl From<Errno> for Refusal {
    fn from(errno: Errno) -> Self {
        Self::Errno(errno)
    }
}

impl FakeState {
    fn fail_read_if_injected(&mut self, object: &str) -> Result<(), KernelError> {
        match self.fail_observation.take() {
            Some(errno) => Err(KernelError::refused("list", object, errno)),
            None if self.dies_after == Some(0) => Err(KernelError::timed_out("list", object)),
            None => Ok(()),
        }
    }

    fn apply_action(&mut self, action: &Action) -> Result<(), Refusal> {
        match action {
            Action::Table(action) => self.change_table(action),
            Action::Globals(action) => self.change_globals(action),
            Action::Host(action) => match action {
                HostAction::AddAddress { interface, address } => {
                    self.add_address(interface, *address)
                }
                HostAction::RemoveAddress { interface, address } => {
                    self.remove_address(interface, *address)
                }
                HostAction::SetSysctl { name, value } => {
                    *self.sysctls.get_mut(name).ok_or(Errno::ENOENT)? = *value;
                    Ok(())
                }
            },
            Action::Path(action) => self.apply_path_action(action),
            Action::Conntrack(ConntrackAction::Set(rules)) => {
                self.conntrack = ObservedConntrack::Present { digest: Some(rules.digest()) };
                Ok(())
            }
            Action::Conntrack(ConntrackAction::Clear) => {
                if !matches!(self.conntrack, ObservedConntrack::Present { .. }) {
                    return Err(Errno::ENOENT.into());
                }
                self.conntrack = ObservedConntrack::Absent;
                Ok(())
            }
            Action::Marks(MarksAction::Set(rules)) => {
                self.marks = ObservedMarks::Present { rules: Some(rules.clone()) };
                Ok(())
            }
            Action::Marks(MarksAction::Clear) => {
                match std::mem::replace(&mut self.marks, ObservedMarks::Absent) {
                    ObservedMarks::Present { .. } => Ok(()),
                    ObservedMarks::Absent | ObservedMarks::Unable(_) | ObservedMarks::Unasked => {
                        Err(Errno::ENOENT.into())
                    }
                }
            }
        }
    }

    fn change_table(&mut self, action: &TableAction) -> Result<(), Refusal> {
        match action {
            TableAction::AddService(key, spec) => self.add_service(*key, spec),
            TableAction::SetService(key, spec) => {
                self.service_mut(*key)?;
                self.validate_spec_and_scheduler(*key, spec)?;
                self.service_mut(*key)?.spec = spec.clone();
                Ok(())
            }
            TableAction::RemoveService(key) => {
                self.service_mut(*key)?;
                self.table_mut()?.remove(key);
                Ok(())
            }
            TableAction::AddDestination(key, real, settings) => {
                let service = self.service_mut(*key)?;
                validate_destination(*key, *real, settings)?;
                if service.destinations.contains_key(real) {
                    return Err(Errno::EEXIST.into());
                }
                service.destinations.insert(*real, *settings);
                Ok(())
            }
            TableAction::SetDestination(key, real, settings) => {
                let service = self.service_mut(*key)?;
                validate_destination(*key, *real, settings)?;
                *service.destinations.get_mut(real).ok_or(Errno::ENOENT)? = *settings;
                Ok(())
            }
            TableAction::RemoveDestination(key, real) => {
                let removed = self.service_mut(*key)?.destinations.remove(real);
                removed.map(|_| ()).ok_or(Errno::ENOENT.into())
            }
        }
    }

    fn change_globals(&mut self, action: &GlobalsAction) -> Result<(), Refusal> {
        self.table_mut()?;
        match action {
            GlobalsAction::SetTimeout { which, seconds } => {
                // 0 leaves it as it is (`ip_vs_set_timeout`).
                if *seconds != 0 {
                    *self.globals.timeouts.get_mut(*which) = *seconds;
                }
                Ok(())
            }
            GlobalsAction::StartDaemon(daemon) => self.start_daemon(daemon),
            GlobalsAction::StopDaemon(role) => {
                let before = self.globals.daemons.len();
                self.globals.daemons.retain(|daemon| daemon.role != *role);
                if self.globals.daemons.len() == before { Err(Errno::ESRCH.into()) } else { Ok(()) }
            }
        }
    }

    /// Mimics `start_sync_thread` (ip_vs_sync.c): rejects a second daemon with the same role, and caps the length.
    fn start_daemon(&mut self, daemon: &SyncDaemon) -> Result<(), Refusal> {
        let has_mixed_families = self.table_mut()?.iter().any(|(key, service)| {
            service.destinations.keys().any(|real| real.is_ipv6() != key.is_ipv6())
        });
        if has_mixed_families {
            return Err(Errno::EINVAL.into());
        }
        if !self.interfaces.contains(&daemon.interface) {
            return Err(Errno::ENODEV.into());
        }
        if self.globals.daemons.iter().any(|running| running.role == daemon.role) {
            return Err(Errno::EEXIST.into());
        }
        let mut running = daemon.clone();
        running.max_length =
            if running.max_length == 0 { 1472 } else { running.max_length.min(1472) };
        running.group = running.group.or(Some([224, 0, 0, 81].into()));
        running.port = if running.port == 0 { 8848 } else { running.port };
        running.ttl = running.ttl.max(1);
        self.globals.daemons.push(running);
        Ok(())
    }

    fn table_mut(&mut self) -> Result<&mut Table, Refusal> {
        self.table.as_mut().ok_or(Refusal::NoIpvs)
    }

    fn service_mut(&mut self, key: ServiceKey) -> Result<&mut VirtualService, Refusal> {
        self.table_mut()?.get_mut(&key).ok_or(Errno::ESRCH.into())
    }

    fn add_service(&mut self, key: ServiceKey, spec: &ServiceSpec) -> Result<(), Refusal> {
        if self.table_mut()?.contains_key(&key) {
            return Err(Errno::EEXIST.into());
        }
        self.validate_spec_and_scheduler(key, spec)?;
        let service = VirtualService {
            spec: spec.clone(),
            destinations: BTreeMap::new(),
            resting: [].into(),
        };
        self.table_mut()?.insert(key, service);
        Ok(())
    }

    fn validate_spec_and_scheduler(
        &self,
        key: ServiceKey,
        spec: &ServiceSpec,
    ) -> Result<(), Errno> {
        if self.missing_schedulers.contains(&spec.scheduler) {
            return Err(Errno::ENOENT);
        }
        validate_spec(key, spec)
    }

    fn add_address(&mut self, interface: &str, address: IpAddr) -> Result<(), Refusal> {
        if !self.interfaces.contains(interface) {
            return Err(Errno::ENODEV.into());
        }
        // IPv4 distinguishes addresses by prefix length, IPv6 does not (inet_insert_ifa, ipv6_add_addr).
        let prefix = if address.is_ipv4() { 32 } else { 128 };
        let exists = self.addresses.iter().any(|other| {
            other.interface == interface
                && other.address == address
                && (other.prefix == prefix || address.is_ipv6())
        });
        if exists {
            return Err(Errno::EEXIST.into());
        }
        let interface = interface.into();
        self.addresses.insert(Address { interface, address, prefix, marked: true });
        Ok(())
    }

    fn remove_address(&mut self, interface: &str, address: IpAddr) -> Result<(), Refusal> {
        if !self.interfaces.contains(interface) {
            return Err(Errno::ENODEV.into());
        }
        let prefix = if address.is_ipv4() { 32 } else { 128 };
        let before = self.addresses.len();
        self.addresses.retain(|other| {
            (other.interface.as_str(), other.address, other.prefix) != (interface, address, prefix)
        });
        if self.addresses.len() == before { Err(Errno::EADDRNOTAVAIL.into()) } else { Ok(()) }
    }
}

/// Mimics the checks in `ip_vs_add_service` and `ip_vs_edit_service` (net/netfilter/ipvs/ip_vs_ctl.c).
fn validate_spec(key: ServiceKey, spec: &ServiceSpec) -> Result<(), Errno> {
    if !Scheduler::ALL.iter().any(|scheduler| scheduler.name() == spec.scheduler) {
        return Err(Errno::ENOENT);
    }
    if spec.engine.as_deref().is_some_and(|engine| engine != "sip") {
        return Err(Errno::ENOENT);
    }
    if key.is_ipv6() && !(1..=128).contains(&spec.netmask) {
        return Err(Errno::EINVAL);
    }
    Ok(())
}

/// Mimics the checks in `ip_vs_genl_set_cmd`, `ip_vs_add_dest` and `ip_vs_edit_dest`.
fn validate_destination(
    key: ServiceKey,
    real: SocketAddr,
    settings: &Destination,
) -> Result<(), Errno> {
    if real.is_ipv6() != key.is_ipv6() && !matches!(settings.method, Method::Tunnel(_)) {
        return Err(Errno::EINVAL);
    }
    if i32::try_from(settings.weight).is_err() || settings.lower > settings.upper {
        return Err(Errno::ERANGE);
    }
    Ok(())
}
