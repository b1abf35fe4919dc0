//! Caches the planner's lookups by name and address, so that planning thousands of services takes one pass instead of
//! one pass per service.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::document_index::DocumentIndex;
use super::real_server_setup::{
    RealServerConfigs, plan_real_server_config, plan_real_server_configs,
};
use crate::kernel_diff::RealServerConfig;
use crate::model::{Member, NodeId};
use crate::state::{Revision, State};

/// The replicated state and cached lookups for one planning pass.
pub(super) struct LookupCache<'a> {
    pub(super) state: &'a State,
    pub(super) document_index: DocumentIndex<'a>,
    real_server_nodes_by_address: BTreeMap<IpAddr, &'a Member>,
    directors_by_address: BTreeMap<IpAddr, &'a Member>,
    /// Computed on first use.
    reported_owners: OnceCell<BTreeMap<IpAddr, &'a Member>>,
    /// The configuration that each node's readiness report refers to. Filled lazily.
    reported_configs: BTreeMap<NodeId, ReportedConfig>,
    /// The required configuration of every real server node. Computed on first use.
    real_server_configs: Option<RealServerConfigs>,
    /// The previous revision, loaded on first use. Most outdated readiness reports refer to it.
    previous_revision: Option<Option<Revision>>,
}

/// The configuration that a node's last readiness report refers to.
pub(super) enum ReportedConfig {
    /// The configuration that the current document requires.
    Current,
    /// The configuration that an earlier revision required.
    Earlier(RealServerConfig),
    /// The report matches no revision in the history.
    Unknown,
}

impl<'a> LookupCache<'a> {
    pub(super) fn new(state: &'a State) -> Self {
        Self::with_real_server_configs(state, None)
    }

    /// Creates a cache that reuses configurations from an earlier pass. They must still be valid for the current
    /// document.
    pub(super) fn with_real_server_configs(
        state: &'a State,
        real_server_configs: Option<RealServerConfigs>,
    ) -> Self {
        let mut real_server_nodes_by_address = BTreeMap::new();
        for member in state.members().filter(|member| member.is_real_server()) {
            for &address in &member.addresses {
                real_server_nodes_by_address.entry(address).or_insert(member);
            }
        }
        let document_index = DocumentIndex::new(state.document());
        let directors = state.members().filter(|member| member.is_director());
        let directors_by_address = directors
            .flat_map(|it| it.addresses.iter().map(move |address| (*address, it)))
            .collect();
        Self {
            state,
            document_index,
            real_server_nodes_by_address,
            directors_by_address,
            reported_owners: OnceCell::new(),
            reported_configs: BTreeMap::new(),
            real_server_configs,
            previous_revision: None,
        }
    }

    /// Returns the node with the real server role that owns `address`.
    pub(super) fn real_server_node_at(&self, address: IpAddr) -> Option<&'a Member> {
        self.real_server_nodes_by_address.get(&address).copied()
    }

    /// Returns the node with the real server role that has reported `address`. It has no say in whether that serves.
    pub(super) fn reporting_node_at(&self, address: IpAddr) -> Option<&'a Member> {
        self.reported_owners().get(&address).copied().filter(|member| member.is_real_server())
    }

    fn reported_owners(&self) -> &BTreeMap<IpAddr, &'a Member> {
        let state = self.state;
        self.reported_owners.get_or_init(|| state.reported_owners())
    }

    pub(super) fn director_at(&self, address: IpAddr) -> Option<&'a Member> {
        self.directors_by_address.get(&address).copied()
    }

    /// Returns the real server configuration that the current document requires of `node`.
    pub(super) fn real_server_config(&mut self, node: &Member) -> &RealServerConfig {
        let (state, document_index) = (self.state, &self.document_index);
        let configs = self.real_server_configs.get_or_insert_with(|| {
            plan_real_server_configs(state, state.document(), document_index, state.members())
        });
        configs.entry(node.id).or_default()
    }

    /// Returns the configuration of `node` that has `digest`. If several earlier revisions match, uses the newest.
    pub(super) fn reported_config(&mut self, node: &Member, digest: u64) -> &ReportedConfig {
        if !self.reported_configs.contains_key(&node.id) {
            let reported = if self.real_server_config(node).digest() == digest {
                ReportedConfig::Current
            } else {
                self.find_earlier_config(node, digest)
                    .map_or(ReportedConfig::Unknown, ReportedConfig::Earlier)
            };
            self.reported_configs.insert(node.id, reported);
        }
        &self.reported_configs[&node.id]
    }

    /// Returns the real server configurations for reuse and, for each node that was looked up, whether its readiness
    /// report matches the current document.
    pub(super) fn into_configs_and_report_status(
        self,
    ) -> (Option<RealServerConfigs>, BTreeMap<NodeId, bool>) {
        let reported = self
            .reported_configs
            .into_iter()
            .map(|(node, reported)| (node, matches!(reported, ReportedConfig::Current)));
        (self.real_server_configs, reported.collect())
    }

    pub(super) fn member_addresses(&self) -> BTreeSet<IpAddr> {
        let registered = self.state.members().flat_map(|member| &member.addresses);
        registered.chain(self.reported_owners().keys()).copied().collect()
    }

    /// Returns the configuration with `digest` that an earlier revision required of `node`, if any.
    fn find_earlier_config(&mut self, node: &Member, digest: u64) -> Option<RealServerConfig> {
        let state = self.state;
        let matching_config = |revision: &Revision| {
            let document_index = DocumentIndex::new(&revision.document);
            let config = plan_real_server_config(state, &revision.document, &document_index, node);
            (config.digest() == digest).then_some(config)
        };
        let previous =
            self.previous_revision.get_or_insert_with(|| state.history().revisions().nth(1));
        previous.as_ref().and_then(matching_config).or_else(|| {
            state.history().revisions().skip(2).find_map(|revision| matching_config(&revision))
        })
    }
}
