//! Imports keepalived configurations, ipvsadm rules and live IPVS tables into a document.
//!
//! ```text
//!   keepalived.conf ─▶ preprocess ─▶ interpret ─▶ merge ─┐
//!   ipvsadm -Sn ─────▶ ipvsadm ─────────▶ ipvs_table ────┼▶ Draft ─▶ assemble ─▶ Document, Report
//!   a live kernel ───▶ live_ipvs_table ─▶ ipvs_table ────┘
//! ```
//!
//! This module does no I/O: `lvsctl` reads the files and queries the agents.

#[cfg(test)]
#[path = "../../core/src/document/arbitrary.rs"]
pub(crate) mod arbitrary;
mod behaviour_differences;
pub mod build_document;
mod intermediate_model;
mod ipvs_table;
pub mod ipvsadm;
pub mod keepalived;
mod ldirectord;
pub mod live_ipvs_table;
mod object_names;
pub(crate) mod report;
mod statement_results;

use lvsmesh_core::model::Document;
// `arbitrary` imports `model` from its parent module.
#[cfg(test)]
use lvsmesh_core::model;

use report::Report;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Import {
    /// The imported document. It is valid unless a remark in the report states otherwise.
    pub document: Document,
    pub report: Report,
    /// For each keepalived director, the name of its output directory and its `agent.toml`.
    pub agents: Vec<(String, crate::agent_config::AgentFile)>,
}
