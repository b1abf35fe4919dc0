//! Reads what the firewall check of a director needs.

use lvsmesh_core::doctor::internal::{check_conntrack_table, check_firewall};
use lvsmesh_core::doctor::{Finding, Purpose};
use lvsmesh_core::model::Document;
use lvsmesh_core::plan::Sysctl;
use lvsmesh_core::plan::internal::CONNTRACK_SYSCTL;
use lvsmesh_kernel::internal::list_firewall_rules;
use lvsmesh_kernel::sysctl;

pub(super) async fn firewall_findings(document: &Document, purpose: &Purpose) -> Vec<Finding> {
    let read = |name: &str| {
        let text = std::fs::read_to_string(format!("/proc/sys/net/netfilter/nf_conntrack_{name}"));
        text.ok().and_then(|it| it.trim().parse().ok()).unwrap_or(0)
    };
    let table = Vec::from_iter(check_conntrack_table(read("count"), read("max")));
    // Only a director with services has an IPVS table.
    let Some(plan) = purpose.plan.as_ref().filter(|plan| !plan.table.is_empty()) else {
        return table;
    };
    let listings = list_firewall_rules().await;
    let ipvs_conntrack =
        matches!(sysctl::read(&Sysctl(CONNTRACK_SYSCTL.to_owned())), Ok(Some(1..)));
    [table, check_firewall(&listings, ipvs_conntrack, document, plan)].concat()
}
