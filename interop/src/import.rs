//! Other programs' configurations become a document, and a document becomes theirs.
//!
//! ```text
//!   keepalived.conf ─▶ keepalived: read ─▶ take ─▶ merge, translate ─┐
//!   ipvsadm -Sn ─────▶ ipvsadm ─────────────────▶ Table ─────────────┼▶ Draft ─▶ assemble ─▶ Document, Report
//!   a live kernel ───▶ table ───────────────────▶ Table ─────────────┘
//!   Document ────────▶ export ─▶ keepalived.conf, ipvsadm -Sn
//! ```
//!
//! Pure: files are read and agents are asked in `command/`.

#[cfg(test)]
#[path = "../../core/src/document/arbitrary.rs"]
pub(crate) mod arbitrary;
mod behaviour_differences;
pub mod build_document;
mod intermediate_model;
pub(crate) mod ipvs_table;
pub mod ipvsadm;
pub mod keepalived;
pub mod live_ipvs_table;
mod object_names;
pub mod report;
mod statement_results;

use lvsmesh_core::model::Document;
// `arbitrary` looks for it beside itself.
#[cfg(test)]
use lvsmesh_core::model;

use report::Report;

/// What an import gives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Import {
    /// It keeps every rule of the document, unless a remark says otherwise.
    pub document: Document,
    pub report: Report,
    /// For each keepalived director, a name for its directory and its `agent.toml`.
    pub agents: Vec<(String, crate::agent_config::AgentFile)>,
}
