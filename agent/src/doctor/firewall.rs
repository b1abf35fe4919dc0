//! Reads what the firewall check of a director needs.

use lvsmesh_core::doctor::internal::check_firewall;
use lvsmesh_core::doctor::{Finding, Purpose};
use lvsmesh_core::model::Document;
use lvsmesh_core::plan::Sysctl;
use lvsmesh_core::plan::internal::CONNTRACK_SYSCTL;
use lvsmesh_kernel::internal::list_firewall_rules;
use lvsmesh_kernel::sysctl;

pub(super) async fn firewall_findings(document: &Document, purpose: &Purpose) -> Vec<Finding> {
    // Only a director with services has an IPVS table.
    let Some(plan) = purpose.plan.as_ref().filter(|plan| !plan.table.is_empty()) else {
        return Vec::new();
    };
    let listings = list_firewall_rules().await;
    let ipvs_conntrack =
        matches!(sysctl::read(&Sysctl(CONNTRACK_SYSCTL.to_owned())), Ok(Some(1..)));
    check_firewall(&listings, ipvs_conntrack, document, plan)
}
