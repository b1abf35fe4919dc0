//! Whether a director takes part in the copy of the connections, and with whom.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::directors_in_pools::has_several_directors;
use super::document_index::DocumentIndex;
use super::holdings::GroupRoles;
use super::real_server_setup::plan_real_server_config;
use super::standby_tables::allows_backup_only;
use crate::kernel_diff::NodePlan;
use crate::model::text::summarize;
use crate::model::{Document, Member, NodeId, PoolIndex, Service, Vip, VipIndex};
use crate::state::State;
use crate::version::Feature;

/// What the replicated state says about the copy. It is the same on all directors.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyPolicy {
    /// The VIP groups whose connections should be copied. Empty if the fleet does not use the copy.
    groups: BTreeSet<String>,
    obstacle: Option<Obstacle>,
}

impl CopyPolicy {
    #[must_use]
    pub fn new(state: &State) -> Self {
        if !Self::is_chosen(state) {
            return Self::default();
        }
        let groups: BTreeSet<&String> =
            copied_services(state.document()).map(|(_, vip)| &vip.name).collect();
        Self {
            groups: groups.into_iter().cloned().collect(),
            obstacle: mixed_family_service(state, state.document())
                .map(|it| Obstacle::MixedFamilies(it.name.clone())),
        }
    }

    /// Whether the fleet's settings choose the copy, whatever its services.
    #[must_use]
    pub fn is_chosen(state: &State) -> bool {
        let ipvs = &state.document().fleet.ipvs;
        ipvs.connections.are_kept()
            && ipvs.sync.is_none()
            && state.allows(Feature::CONNECTION_COPY)
            && has_several_directors(state)
    }

    /// Whether a director runs the copy's sync daemons. It may not hold the groups in `excluded`.
    pub(super) fn runs_on(&self, host: &CopyHost, excluded: &BTreeSet<String>) -> bool {
        self.obstacle.is_none() && host.obstacle.is_none() && !self.groups.is_subset(excluded)
    }
}

/// Returns the services whose entries are of use to another director. With source NAT, they are not: the translation is
/// in the holder's conntrack table.
pub(crate) fn copied_services(document: &Document) -> impl Iterator<Item = (&Service, &Vip)> {
    let groups = VipIndex::new(document);
    let services = document.services.iter().filter(|service| !service.source_nat);
    let with_groups = services.filter_map(move |it| Some((it, groups.get(&it.vip)?)));
    with_groups.filter(|(_, vip)| !vip.is_routed())
}

/// Returns a service that may have a real server of the other address family in the table.
fn mixed_family_service<'a>(state: &State, document: &'a Document) -> Option<&'a Service> {
    let (groups, pools) = (VipIndex::new(document), PoolIndex::new(document));
    document.services.iter().find(|service| {
        let mut addresses = groups.get(&service.vip).into_iter().flat_map(|it| service.served(it));
        addresses.any(|address| {
            pools.tiers(service).any(|pool| {
                // A pool serves a VIP with one family, so its first server tells.
                let first = document
                    .real_servers_for_vip(service, state.real_servers(pool), address)
                    .next();
                first.is_some_and(|server| server.address.is_ipv6() != address.is_ipv6())
            })
        })
    })
}

/// Returns why some standby would get no copy, although `document` asks for one. It knows only the replicated state.
#[must_use]
pub fn missing_copy_reason(state: &State, document: &Document) -> Option<String> {
    let ipvs = &document.fleet.ipvs;
    if !ipvs.connections.are_kept() || ipvs.sync.is_some() || !has_several_directors(state) {
        return None;
    }
    if !state.allows(Feature::CONNECTION_COPY) {
        return Some("connections are copied only after `lvsctl upgrade finalize`".to_owned());
    }
    if let Some(service) = mixed_family_service(state, document) {
        return Some(Obstacle::MixedFamilies(service.name.clone()).describe(""));
    }
    if allows_backup_only(document, true) {
        return None;
    }
    let index = DocumentIndex::new(document);
    let is_real_server =
        |it: &&Member| !plan_real_server_config(state, document, &index, it).addresses.is_empty();
    let director = state.members().filter(|it| it.is_director()).find(is_real_server)?;
    Some(Obstacle::SharedTable.describe(&director.name))
}

/// Returns a warning if `document` has connections that hashing cannot keep, and that some standby would not get.
#[must_use]
pub fn missing_copy_warning(state: &State, document: &Document) -> Option<String> {
    let needs_copy = |it: &&Service| !it.hashes_alike() && !it.one_packet && !it.is_udp();
    let services = copied_services(document).filter(|(_, vip)| !vip.trial).map(|(it, _)| it);
    let names: Vec<&str> = services.filter(needs_copy).map(|it| it.name.as_str()).collect();
    if names.is_empty() {
        return None;
    }
    let reason = missing_copy_reason(state, document)?;
    Some(format!(
        "fleet.ipvs.connections: open connections of {} will not survive a failover: {reason}",
        summarize(&names)
    ))
}

/// What one machine contributes to the decisions about the copy and `sloppy_tcp`. The default value has no obstacle.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyHost {
    pub obstacle: Option<Obstacle>,
    /// Changes when the master daemon must be restarted.
    pub master_restarts: u8,
    /// Whether this director holds a group for which a standby can never get the connections.
    pub lacks_receiver: bool,
    /// Whether the kernel has `net.ipv4.vs.conntrack` set.
    pub has_conntrack: bool,
    /// See [`Takeovers::is_near`](crate::connection_copy::Takeovers::is_near).
    pub is_near_takeover: bool,
}

/// Why a director does not send or receive connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    NotReady,
    Stopping,
    NoIpvs,
    /// Has the name of a service.
    MixedFamilies(String),
    OtherSyncDaemon,
    OtherVrrpDaemon,
    /// The director is a real server, and `backup_only` would stop other services.
    SharedTable,
    /// Has the error of `nft`.
    Unguarded(String),
    NoDaemons,
}

impl Obstacle {
    #[must_use]
    pub fn describe(&self, director: &str) -> String {
        match self {
            Self::NotReady => format!("the agent of {director} has not set its kernel up yet"),
            Self::Stopping => format!("the agent of {director} is stopping"),
            Self::NoIpvs => format!("the kernel of {director} has no IPVS"),
            Self::MixedFamilies(service) => format!(
                "service {service} has a real server of the other address family, beside which the kernel runs no \
                 sync daemon"
            ),
            Self::OtherSyncDaemon => format!("{director} runs another program's sync daemon"),
            Self::OtherVrrpDaemon => format!("another VRRP daemon has IPVS services on {director}"),
            Self::SharedTable => format!(
                "{director} is also a real server, and cannot use `backup_only` beside named failover sets, routed \
                 groups, trials or another program's IPVS services"
            ),
            Self::Unguarded(error) => {
                format!("{director} cannot keep local users from forging connections: {error}")
            }
            Self::NoDaemons => {
                format!(
                    "the sync daemons of {director} do not run; `lvsctl doctor {director}` shows the kernel's error"
                )
            }
        }
    }
}

/// A director's part in the copy after a reconcile round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyRoles {
    /// Why the director neither sends nor receives.
    pub obstacle: Option<Obstacle>,
    /// Why it does not receive. Includes `obstacle`.
    pub receiving_obstacle: Option<Obstacle>,
    /// The directors that must get its connections.
    pub standbys: BTreeMap<NodeId, Standby>,
    /// The copied groups that it holds.
    pub held: BTreeSet<String>,
    /// Those that it has released less than [`HANDOVER_TIME`](super::HANDOVER_TIME) ago.
    pub released: BTreeSet<String>,
    pub own_addresses: Vec<IpAddr>,
}

/// A director that may take over `groups`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standby {
    pub member: Member,
    pub groups: BTreeSet<String>,
}

impl Default for CopyRoles {
    fn default() -> Self {
        Self {
            obstacle: Some(Obstacle::NotReady),
            receiving_obstacle: Some(Obstacle::NotReady),
            standbys: BTreeMap::new(),
            held: BTreeSet::new(),
            released: BTreeSet::new(),
            own_addresses: Vec::new(),
        }
    }
}

impl CopyRoles {
    pub(super) fn new(state: &State, roles: &GroupRoles, plan: &NodePlan) -> Self {
        let (document, policy) = (state.document(), &roles.copy_policy);
        let Some(own) = state.member(roles.node).filter(|_| !policy.groups.is_empty()) else {
            return Self::default();
        };
        // Such a director forwards nothing, and the status says so.
        if roles.copy_host.obstacle == Some(Obstacle::NoIpvs) {
            let obstacle = Some(Obstacle::NoIpvs);
            return Self { receiving_obstacle: obstacle.clone(), obstacle, ..Self::default() };
        }
        let (held, released) = (&roles.held & &policy.groups, &roles.released & &policy.groups);
        let sent: Vec<&Vip> = document
            .held()
            .filter(|it| held.contains(&it.name) || released.contains(&it.name))
            .collect();
        let mut standbys = BTreeMap::new();
        for member in state.members().filter(|it| it.is_director() && it.id != own.id) {
            let sets = document.failover_sets().into_iter();
            let sets: BTreeSet<_> = sets.filter(|set| document.may_hold(set, member)).collect();
            let groups = sent.iter().filter(|vip| sets.contains(&vip.failover_set));
            let groups: BTreeSet<String> = groups.map(|vip| vip.name.clone()).collect();
            if !groups.is_empty() {
                standbys.insert(member.id, Standby { member: member.clone(), groups });
            }
        }
        let obstacle = policy.obstacle.clone().or_else(|| roles.copy_host.obstacle.clone());
        let obstacle = obstacle.or_else(|| (!roles.runs_copy).then_some(Obstacle::NotReady));
        let as_real_server = if plan.real_server.addresses.is_empty() {
            None
        } else if !roles.allows_backup_only {
            Some(Obstacle::SharedTable)
        } else {
            // It gets its services once the backup daemon runs.
            (!roles.has_idle_table).then_some(Obstacle::NotReady)
        };
        let receiving_obstacle = obstacle.clone().or(as_real_server);
        let own_addresses = state.machine_addresses(own);
        Self { obstacle, receiving_obstacle, standbys, held, released, own_addresses }
    }

    /// Adds a reason why the director neither sends nor receives, unless it has one.
    pub fn add_obstacle(&mut self, obstacle: Obstacle) {
        if self.obstacle.is_none() {
            self.receiving_obstacle = Some(obstacle.clone());
            self.obstacle = Some(obstacle);
        }
    }
}
