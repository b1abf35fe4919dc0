//! The subsystems that the gRPC services dispatch to. Each handler takes only the one that it needs.

use crate::api::changes::change_trace::Traces;
use crate::api::changes::pending_change::ChangeHandles;
use crate::api::changes::try_change::LocalProber;
use crate::api::traffic::push_pool_members::PoolSync;
use crate::controllers::hash_scheduler_sync::HashOrder;
use crate::controllers::vip_handover::Handover;
use crate::data_path::DataPath;
use crate::doctor::Doctor;
use crate::fleet::handle::FleetHandle;
use crate::fleet::membership::clone_detection::CloneDetector;
use crate::fleet::membership::join_tracker::JoinTracker;
use crate::fleet::membership::voter_shutdown_notices::Resignations;
use crate::health::AllowedPrograms;
use crate::health::hints::Hints;
use crate::health::on_demand::OnDemandChecks;
use crate::pki::handle::Pki;
use crate::reconcile::NodeReport;
use crate::status::diagnostics::Diagnostics;
use crate::status::ipvs_table::KernelReader;
use crate::ui::WebUi;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Handles to the agent's subsystems. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Handles {
    pub(crate) fleet: FleetHandle,
    pub(crate) reconcile_report: watch::Receiver<NodeReport>,
    pub(crate) pki: Pki,
    pub(crate) changes: ChangeHandles,
    pub(crate) kernel_reader: KernelReader,
    pub(crate) handover: Handover,
    pub(crate) hash_scheduler_sync: HashOrder,
    pub(crate) pool_sync: PoolSync,
    pub(crate) traces: Traces,
    pub(crate) doctor: Doctor,
    pub(crate) data_path: DataPath,
    pub(crate) diagnostics: Diagnostics,
    pub(crate) ui: WebUi,
    pub(crate) clone_detector: CloneDetector,
    pub(crate) joins: JoinTracker,
    pub(crate) voter_shutdown_notices: Resignations,
    pub(crate) allowed_programs: Arc<AllowedPrograms>,
    pub(crate) hints: Hints,
    pub(crate) on_demand_checks: OnDemandChecks,
    pub(crate) shutdown: CancellationToken,
}

impl Handles {
    pub(crate) const fn local_prober(&self) -> LocalProber<'_> {
        LocalProber { programs: &self.allowed_programs, interfaces: &self.data_path.interfaces }
    }
}
