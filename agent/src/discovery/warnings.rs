//! Warnings about ignored parts of discovery results, shown in the status of the node that runs the sources.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use lvsmesh_core::discovery::Warnings;
use lvsmesh_core::model::{Document, PoolSource};
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_proto::internal::v1::BridgingServer;
use tokio::sync::watch;

/// The warning lines of each pool for which this node has submitted a result. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct SourceWarnings(Arc<watch::Sender<BTreeMap<String, PoolReport>>>);

#[derive(Debug, Default)]
struct PoolReport {
    warnings: Warnings,
    /// The real servers whose removal waits for their replacements.
    bridging: BTreeSet<SocketAddr>,
}

impl SourceWarnings {
    /// Replaces the warnings of `pool`. Returns whether they changed.
    pub(crate) fn set(&self, pool: &str, warnings: &Warnings) -> bool {
        self.0.send_if_modified(|by_pool| {
            let report = by_pool.entry(pool.to_owned()).or_default();
            std::mem::replace(&mut report.warnings, warnings.clone()) != *warnings
        })
    }

    pub(crate) fn set_bridging(&self, pool: &str, servers: BTreeSet<SocketAddr>) {
        self.0.send_modify(|all| all.entry(pool.to_owned()).or_default().bridging = servers);
    }

    pub(crate) fn bridging_servers(&self) -> Vec<BridgingServer> {
        let mut servers = Vec::new();
        for (pool, report) in self.0.borrow().iter() {
            let addresses = report.bridging.iter().map(SocketAddr::to_string);
            servers.extend(addresses.map(|address| BridgingServer { pool: pool.clone(), address }));
        }
        servers
    }

    /// Whether this node has submitted a result for each pool of `document` that uses discovery.
    pub(crate) fn covers(&self, document: &Document) -> bool {
        let mut pools =
            document.pools.iter().filter(|it| matches!(it.source, PoolSource::Discovery(_)));
        pools.all(|pool| self.0.borrow().contains_key(&pool.name))
    }

    /// Keeps only the warnings of pools for which `keep` returns true.
    pub(crate) fn retain(&self, keep: impl Fn(&str) -> bool) {
        self.0.send_modify(|by_pool| by_pool.retain(|pool, _| keep(pool)));
    }

    /// Returns one summary line for each pool that has warnings.
    #[must_use]
    pub(crate) fn summary_lines(&self) -> Vec<NodeFault> {
        let summarize = |(pool, PoolReport { warnings, .. }): (&String, &PoolReport)| {
            let first = warnings.kept.first()?;
            Some(match warnings.count() - 1 {
                0 => node_fault!(
                    DiscoveryEntriesIgnored(pool, first),
                    "pool `{pool}`: ignored in the discovery result: {first}"
                ),
                more => node_fault!(
                    DiscoveryEntriesIgnored(pool, more, first),
                    "pool `{pool}`: ignored in the discovery result: {first}; and {more} more: see the log"
                ),
            })
        };
        self.0.borrow().iter().filter_map(summarize).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_summarized_in_one_line_per_pool() {
        let warnings = SourceWarnings::default();
        let lines = Warnings::from_iter(["[0].colour".to_owned()]);
        assert!(warnings.set("web", &lines) && !warnings.set("web", &lines));
        assert!(warnings.set("mail", &Warnings::from_iter(vec!["[0].port".to_owned(); 900])));
        let summary = warnings.summary_lines();
        assert_eq!(summary[1].sentence, "pool `web`: ignored in the discovery result: [0].colour");
        assert!(
            summary[0].sentence.ends_with("[0].port; and 899 more: see the log"),
            "{summary:?}"
        );
        assert!(warnings.set("mail", &Warnings::default()));
        warnings.retain(|pool| pool != "web");
        assert_eq!(warnings.summary_lines(), []);
    }
}
