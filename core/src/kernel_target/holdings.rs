//! What a director holds, and what follows from that for each VIP group.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use super::copy_roles::{CopyHost, CopyPolicy};
use super::standby_tables::allows_backup_only;
use crate::kernel_diff::ServiceKey;
use crate::model::{Document, Listen, Member, NodeId, Service, SetName, Vip};
use crate::state::State;
use crate::version::Feature;

/// What a director holds, or prepares to take over. The default value is a standby.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    /// The failover sets for which the node has a tenure. The Raft leader has one for the default set even if
    /// `directors` excludes it, so a set counts only if the node may hold it.
    pub sets: BTreeSet<SetName>,
    /// The VIP groups that the node has claimed. They count even if the document has just moved them to another set or
    /// to other directors, because clients use this node until it releases them.
    pub claimed_groups: BTreeSet<String>,
    /// The failover sets whose tenure ended less than [`HANDOVER_TIME`](super::HANDOVER_TIME) ago.
    pub released_sets: BTreeSet<SetName>,
    /// Whether the kernel may act on its IPVS table, because `backup_only` is not known to be in effect. Under the copy,
    /// it is enough that one write puts it into effect.
    pub is_table_active: bool,
    /// Whether another program has IPVS services on the node.
    pub has_foreign_services: bool,
    pub copy_host: CopyHost,
}

impl Holdings {
    /// Returns the holdings of a director that holds every set that it may hold.
    #[must_use]
    pub fn all_sets(document: &Document) -> Self {
        let sets = document.named_sets().cloned().chain([SetName::DEFAULT]).collect();
        Self { sets, ..Self::default() }
    }

    /// Returns every VIP group, whatever its `directors`, or nothing.
    pub(crate) fn all_or_nothing(document: &Document, is_holder: bool) -> Self {
        if !is_holder {
            return Self::default();
        }
        let claimed_groups = document.held().map(|vip| vip.name.clone()).collect();
        Self { claimed_groups, ..Self::all_sets(document) }
    }

    /// Whether the node may get packets for this IPVS service: it has claimed the group, or has or just had a tenure
    /// for its set.
    #[must_use]
    pub fn includes_service(&self, document: &Document, key: &ServiceKey) -> bool {
        vip_group_of(document, key).is_some_and(|vip| {
            !vip.is_routed()
                && (self.sets.contains(&vip.failover_set)
                    || self.released_sets.contains(&vip.failover_set)
                    || self.claimed_groups.contains(&vip.name))
        })
    }
}

/// Returns the VIP group that an IPVS service belongs to.
#[must_use]
pub fn vip_group_of<'a>(document: &'a Document, key: &ServiceKey) -> Option<&'a Vip> {
    match *key {
        ServiceKey::Address { address, .. } => {
            document.vips.iter().find(|vip| vip.addresses.contains(&address))
        }
        ServiceKey::Mark { ipv6, mark } => {
            let has_mark =
                |it: &&Service| matches!(it.listen, Listen::Mark { mark: own, .. } if own == mark);
            document.services.iter().filter(has_mark).find_map(|service| {
                let vip = document.vip(&service.vip)?;
                service.served(vip).any(|address| address.is_ipv6() == ipv6).then_some(vip)
            })
        }
    }
}

/// One node's role for each VIP group: holder, standby, or none. It is a standby for routed groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct GroupRoles {
    pub(super) node: NodeId,
    /// Whether the node has a tenure for any set, even for one without groups.
    pub(super) has_tenure: bool,
    /// The groups that the node holds, by name.
    pub(super) held: BTreeSet<String>,
    /// The groups that the node neither holds nor may hold, by name. It does not configure them as a director.
    pub(super) excluded: BTreeSet<String>,
    /// The groups that the node has just released, by name.
    pub(super) released: BTreeSet<String>,
    /// Whether lvsmesh may set `backup_only` on the node.
    pub(super) allows_backup_only: bool,
    /// Whether it may, and the kernel already ignores its table because of that.
    pub(super) has_idle_table: bool,
    pub(super) copy_policy: Arc<CopyPolicy>,
    pub(super) copy_host: CopyHost,
    /// Whether the node runs the sync daemons of the copy.
    pub(super) runs_copy: bool,
    /// Whether the node may get packets of connections that began on another director.
    pub(super) expects_takeover: bool,
}

impl GroupRoles {
    pub(super) fn new(state: &State, node: NodeId, holdings: &Holdings) -> Self {
        Self::with_policy(state, node, holdings, Arc::new(CopyPolicy::new(state)))
    }

    /// Like [`Self::new`], for a caller that has the policy of `state`.
    pub(super) fn with_policy(
        state: &State,
        node: NodeId,
        holdings: &Holdings,
        copy_policy: Arc<CopyPolicy>,
    ) -> Self {
        let (document, member) = (state.document(), state.member(node));
        let mut allowed_sets = document.failover_sets();
        allowed_sets.retain(|set| member.is_some_and(|member| document.may_hold(set, member)));
        let [mut held, mut excluded, mut released] = [(); 3].map(|()| BTreeSet::new());
        for vip in document.held() {
            let is_allowed = allowed_sets.contains(&vip.failover_set);
            if holdings.claimed_groups.contains(&vip.name)
                || (is_allowed && holdings.sets.contains(&vip.failover_set))
            {
                held.insert(vip.name.clone());
            } else if !is_allowed {
                excluded.insert(vip.name.clone());
            } else if holdings.released_sets.contains(&vip.failover_set) {
                released.insert(vip.name.clone());
            }
        }
        let runs_copy = member.is_some_and(Member::is_director)
            && copy_policy.runs_on(&holdings.copy_host, &excluded);
        let allows_backup_only = allows_backup_only(state.declared_document(), runs_copy)
            && !holdings.has_foreign_services;
        let is_standby = held.len() + excluded.len() < document.held().count();
        let expects_takeover = is_standby
            || holdings.copy_host.is_near_takeover
            || !state.allows(Feature::CONNECTION_COPY);
        Self {
            node,
            has_tenure: !holdings.sets.is_empty(),
            held,
            excluded,
            released,
            allows_backup_only,
            has_idle_table: allows_backup_only && !holdings.is_table_active,
            copy_policy,
            copy_host: holdings.copy_host.clone(),
            runs_copy,
            expects_takeover,
        }
    }

    /// Whether a director that is also a real server has the same IPVS services in both roles.
    pub(super) fn has_same_services(&self, other: &Self) -> bool {
        (&self.held, &self.released, self.has_idle_table, self.runs_copy)
            == (&other.held, &other.released, other.has_idle_table, other.runs_copy)
    }

    /// Whether the node gets no packets from clients.
    pub(super) fn is_idle(&self) -> bool {
        self.held.is_empty() && self.released.is_empty()
    }

    pub(super) fn holds(&self, vip: &Vip) -> bool {
        self.held.contains(&vip.name)
    }

    pub(super) fn excludes(&self, vip: &Vip) -> bool {
        self.excluded.contains(&vip.name)
    }

    pub(super) fn excluded_addresses(&self, document: &Document) -> BTreeSet<IpAddr> {
        document.held().filter(|vip| self.excludes(vip)).flat_map(Vip::served).collect()
    }
}
