//! The subsystems that the gRPC services dispatch to. Each handler takes only the one that it needs.

use crate::api::on_trial::Changes;
use crate::api::page::WebUi;
use crate::api::sync_pool::PoolSync;
use crate::api::table::KernelReader;
use crate::api::trace::Traces;
use crate::doctor::Doctor;
use crate::duties::handover::Handover;
use crate::duties::health::Allowed;
use crate::duties::order::HashOrder;
use crate::fleet::handle::FleetHandle;
use crate::fleet::pki::Pki;
use crate::fleet::portrait::Portrait;
use crate::fleet::resignations::Resignations;
use crate::fleet::roster::Roster;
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
