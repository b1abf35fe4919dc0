//! The subsystems that the gRPC services dispatch to. Each handler takes only the one that it needs.

use super::pending_change::Changes;
use crate::api::sync_pool::PoolSync;
use crate::api::trace::Traces;
use crate::controllers::handover::Handover;
use crate::controllers::hash_order::HashOrder;
use crate::doctor::Doctor;
use crate::fleet::clone_detection::Roster;
use crate::fleet::handle::FleetHandle;
use crate::fleet::resignations::Resignations;
use crate::health::Allowed;
use crate::pki::handle::Pki;
use crate::status::diagnostics::Portrait;
use crate::status::ipvs_table::KernelReader;
use crate::ui::WebUi;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct Handles {
    pub(crate) fleet: FleetHandle,
    pub(crate) pki: Pki,
    pub(crate) changes: Changes,
    pub(crate) kernel: KernelReader,
    pub(crate) handover: Handover,
    pub(crate) hash_order: HashOrder,
    pub(crate) pools: PoolSync,
    pub(crate) traces: Traces,
    pub(crate) doctor: Doctor,
    pub(crate) portrait: Portrait,
    pub(crate) ui: WebUi,
    pub(crate) roster: Roster,
    pub(crate) resignations: Resignations,
    pub(crate) programs: Arc<Allowed>,
    pub(crate) shutdown: CancellationToken,
}
