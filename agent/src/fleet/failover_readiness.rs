//! Whether this node would do its part after a failure, as it has found out by itself.

use lvsmesh_proto::internal::v1::Links;

use super::local_service_health::CheckProgress;

/// [`crate::controllers::failover_readiness`] keeps it up to date.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailoverReadiness {
    /// `None` until it has tested them.
    pub links: Option<Links>,
    /// Files and programs that the document names and this director lacks, one line each.
    pub lacks: Vec<String>,
    /// Why scripts of `agent.toml` cannot be started.
    pub scripts: Vec<String>,
    /// Kernel modules that it would need as the holder.
    pub missing_modules: Vec<String>,
    /// On the leader: how many nodes' failure would take VIPs down.
    pub single_points: Option<usize>,
    /// Another program on this director that speaks VRRP, such as keepalived.
    pub vrrp_daemon: Option<String>,
}

impl FailoverReadiness {
    /// For a standby. The node that runs the checks reports what really fails.
    pub(crate) fn warnings(&self, checks: &CheckProgress) -> Vec<String> {
        let lacks = self.lacks.iter().filter(|_| checks.revision.is_none()).cloned();
        let modules =
            self.missing_modules.iter().map(|name| format!("the kernel module {name} is missing"));
        let scripts = self.scripts.iter().map(|line| format!("a script cannot run: {line}"));
        lacks
            .chain(modules)
            .map(|line| format!("not ready to take over: {line}"))
            .chain(scripts)
            .collect()
    }
}
