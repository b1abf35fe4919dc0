//! What an omitted key means in a file or an `lvsctl` command.
//!
//! In a stored revision and in a gRPC message, an omitted key keeps its meaning for ever. A better default is therefore
//! applied here, before the document is sent, and [`encode`](super::encode) writes each key that has one. No default
//! makes a document invalid, whichever fleet it is for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::grammar::Findings;
use super::{Fault, Value, collect_violations, parse_unvalidated};
use crate::model::{
    Attach, Check, Connections, Document, Forwarding, NewServers, NoQuorum, Pool, PoolIndex,
    RealServer, Scheduler, SchedulerFlag, Service, Vip,
};
use crate::version::{Feature, LEVEL, OLDEST};

/// The timeout of a `udp` check without `reply`. Such a check passes on silence, and a dead machine causes an error
/// only when ARP or NDP gives up, just after 3 s.
pub(super) const SILENT_UDP_TIMEOUT: Duration = Duration::from_secs(5);

/// A valid document as a person has written it. Some of its defaults depend on the fleet.
#[derive(Clone, Debug)]
pub struct Draft {
    /// Has the defaults that are the same for every fleet.
    document: Document,
    /// Whether it omits `no_quorum`, and is valid with `adaptive`.
    may_adapt: bool,
    /// The indexes of the groups that omit `attach`, and whose other keys allow both modes.
    omit_attach: Vec<usize>,
    omit_keep_prefix: Vec<usize>,
    /// The indexes of the pools that have a check, and omit `new_servers`.
    omit_new_servers: Vec<usize>,
    omits_connections: bool,
    /// The indexes of the services that omit both `scheduler` and `flags`.
    omit_scheduler: Vec<usize>,
}

impl Draft {
    /// Reads a document, and checks every rule that does not depend on the fleet's state.
    ///
    /// # Errors
    ///
    /// Returns all faults, as [`decode`](super::decode) does. A pool that a service uses must also have `check`.
    pub fn read(tree: &Value) -> Result<Self, Vec<Fault>> {
        let (document, parse_faults) = parse_unvalidated(tree);
        let is_unscheduled = |it| entry(it, "scheduler").or_else(|| entry(it, "flags")).is_none();
        let services = items(tree, "services").iter().enumerate();
        let connections = ["fleet", "ipvs", "connections"].into_iter().try_fold(tree, entry);
        let mut draft = Self {
            document,
            may_adapt: false,
            omit_attach: Vec::new(),
            omit_keep_prefix: Vec::new(),
            omit_new_servers: Vec::new(),
            omits_connections: connections.is_none(),
            omit_scheduler: services.filter(|(_, it)| is_unscheduled(it)).map(|it| it.0).collect(),
        };
        draft.complete_fleet(tree);
        draft.complete_groups(items(tree, "vips"));
        draft.complete_pools(items(tree, "pools"));
        let findings = Findings::after_parsing(parse_faults, usize::MAX);
        let mut faults = collect_violations(&draft.document, findings).faults;
        faults.extend(missing_checks(&draft.document, items(tree, "pools")));
        if faults.is_empty() { Ok(draft) } else { Err(faults) }
    }

    /// Returns the document for a fleet that has the document `current`.
    #[must_use]
    pub fn for_fleet(&self, current: &Document, cluster_version: u32) -> Document {
        let mut document = self.document.clone();
        for (index, kept) in self.kept_modes(current) {
            document.vips[index].attach = kept;
        }
        for &index in &self.omit_keep_prefix {
            document.vips[index].keep_prefix = document.vips[index].can_keep_prefix();
        }
        // An upgrade that is not finalized must not change what a file means, and neither may a file finalize it.
        let uses_new_default = |has_old_value: bool| {
            cluster_version >= if has_old_value { Feature::FILE_DEFAULTS.level() } else { OLDEST }
        };
        if self.may_adapt && uses_new_default(current.fleet.no_quorum == NoQuorum::Strict) {
            document.fleet.no_quorum = NoQuorum::Adaptive;
        }
        let current_pools = PoolIndex::new(current);
        for &index in &self.omit_new_servers {
            let pool = &mut document.pools[index];
            let stored = current_pools.get(&pool.name).filter(|it| !it.checks.is_empty());
            if uses_new_default(stored.is_some_and(|it| it.new_servers == NewServers::Up)) {
                pool.new_servers = NewServers::Auto;
            }
        }
        let ipvs = &mut document.fleet.ipvs;
        let drops_connections = current.fleet.ipvs.connections == Connections::Drop;
        if self.omits_connections && uses_new_default(drops_connections) {
            ipvs.connections = Connections::Auto;
        }
        if ipvs.connections == Connections::Auto && ipvs.sync.is_none() {
            for index in self.hashed_services(current) {
                document.services[index].scheduler = Scheduler::Mh;
                document.services[index].flags.insert(SchedulerFlag::MhPort);
            }
        }
        document
    }

    /// Returns the indexes of the services that default to `mh` under `connections: auto`.
    fn hashed_services(&self, current: &Document) -> Vec<usize> {
        let pools = PoolIndex::new(&self.document);
        let hashed_now = current.services.iter().filter(|it| it.scheduler == Scheduler::Mh);
        let hashed_now: BTreeSet<&String> = hashed_now.map(|it| &it.name).collect();
        let is_suited = |index: &usize| {
            let service = &self.document.services[*index];
            let fits = |listed: &[RealServer]| {
                listed.len() <= Service::MAX_HASHED_SERVERS || hashed_now.contains(&service.name)
            };
            // With a threshold, the choice of a server depends on the connections that one director has seen.
            let is_plain = |it: &RealServer| {
                it.upper_threshold == 0 && service.forwarding_to(it) != Forwarding::Nat
            };
            service.is_tcp()
                && service.persistence.timeout.is_zero()
                && !service.one_packet
                && service.forwarding != Forwarding::Nat
                && pools.tiers(service).all(|pool| {
                    let listed = pool.source.listed();
                    fits(listed) && listed.iter().all(is_plain)
                })
        };
        self.omit_scheduler.iter().copied().filter(is_suited).collect()
    }

    /// Returns the document for a fleet that `lvs-agent init` has just created.
    #[must_use]
    pub fn for_new_fleet(&self) -> Document {
        self.for_fleet(&Document::default(), LEVEL)
    }

    /// Returns a line for each group whose `attach` differs between [`Self::for_fleet`] and [`Self::for_new_fleet`].
    #[must_use]
    pub fn kept_mode_warnings(&self, current: &Document) -> Vec<String> {
        let warning = |(index, kept): (usize, Attach)| {
            let Vip { name, attach, .. } = &self.document.vips[index];
            format!(
                "vips[{index}].attach: `{name}` keeps `{}`, but a new fleet would get `{}` from this file; add the key",
                kept.name(),
                attach.name()
            )
        };
        super::warnings::truncate_warnings(self.kept_modes(current).into_iter().map(warning))
    }

    fn kept_modes(&self, current: &Document) -> Vec<(usize, Attach)> {
        let held = current.vips.iter().filter(|vip| !vip.is_routed());
        let modes: BTreeMap<&str, Attach> = held.map(|vip| (&*vip.name, vip.attach)).collect();
        let kept_mode = |&index: &usize| {
            let vip = &self.document.vips[index];
            Some((index, *modes.get(&*vip.name).filter(|mode| **mode != vip.attach)?))
        };
        self.omit_attach.iter().filter_map(kept_mode).collect()
    }

    fn complete_fleet(&mut self, tree: &Value) {
        let policy = ["fleet", "no_quorum"].into_iter().try_fold(tree, entry);
        self.may_adapt = policy.is_none() && allows_adaptive(&self.document);
        let fleet = &mut self.document.fleet;
        let id = ["fleet", "ipvs", "sync", "id"].into_iter().try_fold(tree, entry);
        if let Some(sync) = fleet.ipvs.sync.as_mut().filter(|_| id.is_none()) {
            sync.id = sync_id(&fleet.name);
        }
    }

    fn complete_groups(&mut self, written: &[Value]) {
        let Document { vips, services, .. } = &mut self.document;
        let used: BTreeSet<&String> =
            services.iter().flat_map(|it| it.gateway.iter().chain([&it.vip])).collect();
        for (index, (vip, written)) in vips.iter_mut().zip(written).enumerate() {
            if entry(written, "keep_prefix").is_none() {
                self.omit_keep_prefix.push(index);
            }
            if entry(written, "attach").is_some() {
                continue;
            }
            vip.attach = if vip.vrrp.virtual_mac {
                Attach::Responder
            } else if vip.keep_prefix || !vip.labels.is_empty() {
                Attach::Address
            } else {
                self.omit_attach.push(index);
                if used.contains(&vip.name) { Attach::Responder } else { Attach::Address }
            };
        }
    }

    fn complete_pools(&mut self, written: &[Value]) {
        for (index, (pool, written)) in self.document.pools.iter_mut().zip(written).enumerate() {
            if !pool.checks.is_empty() && entry(written, "new_servers").is_none() {
                self.omit_new_servers.push(index);
            }
            complete_checks(&mut pool.checks, items(written, "check"));
        }
    }
}

/// Whether a valid `document` is also valid with `no_quorum: adaptive`. A named failover set needs an explicit policy,
/// and VRRP priority 1 leaves no lower one for a holder without a lease.
fn allows_adaptive(document: &Document) -> bool {
    !document.has_named_sets() && document.vips.iter().all(|vip| vip.vrrp.priority > 1)
}

fn complete_checks(checks: &mut [Check], written: &[Value]) {
    for (index, written) in written.iter().enumerate().take(checks.len()) {
        if checks[index].passes_on_silence() && entry(written, "timeout").is_none() {
            let check = Check { timeout: SILENT_UDP_TIMEOUT, ..checks[index].clone() };
            // A pool must not list a check twice.
            if !checks.contains(&check) {
                checks[index] = check;
            }
        }
    }
}

/// Returns an ID from 1 to 255, because a receiver with ID 0 accepts every sender. The result must never change.
fn sync_id(fleet: &str) -> u8 {
    let remainder = fleet.bytes().fold(0_u32, |sum, byte| (sum * 31 + u32::from(byte)) % 255);
    u8::try_from(remainder + 1).unwrap_or(u8::MAX)
}

/// Returns a fault for each pool of a service that says nothing about the health of its real servers.
fn missing_checks(document: &Document, written: &[Value]) -> Vec<Fault> {
    let used: BTreeSet<&String> = document.services.iter().map(|it| &it.pool).collect();
    let pools = document.pools.iter().zip(written).enumerate();
    pools
        .filter(|(_, (pool, written))| {
            used.contains(&pool.name) && entry(written, "check").is_none()
        })
        .filter_map(|(index, (pool, _))| missing_check_fault(index, pool))
        .collect()
}

/// Returns the fault of a pool that omits `check`, unless its source reports health.
#[must_use]
pub fn missing_check_fault(index: usize, pool: &Pool) -> Option<Fault> {
    (!pool.source.reports_health()).then(|| Fault {
        path: format!("pools[{index}].check"),
        message: "is missing, so a dead real server would keep its clients".to_owned(),
        hint: Some("add a line such as `check: { kind: tcp }`, or `check: none`".to_owned()),
    })
}

pub(super) fn entry<'a>(map: &'a Value, key: &str) -> Option<&'a Value> {
    let Value::Map(entries) = map else { return None };
    entries.iter().find(|(name, _)| name == key).map(|(_, value)| value)
}

/// Returns the items of the list at `key`. Any other value there counts as one item.
pub(super) fn items<'a>(map: &'a Value, key: &str) -> &'a [Value] {
    match entry(map, key) {
        Some(Value::List(items)) => items,
        Some(single) => std::slice::from_ref(single),
        None => &[],
    }
}
