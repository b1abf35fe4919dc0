//! Finds the services that a drain or an override would leave without a server.

use lvsmesh_core::change::preview::services_left_without_servers;
use lvsmesh_core::command::Command;
use lvsmesh_core::model::VipIndex;
use lvsmesh_core::state::State;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::timeout_at;

use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::fleet::sets::set_holders::GroupReports;
use crate::status::found_services::drain_warning;

/// Two commands that run at once must not each count on the server that the other takes away.
static ONE_AT_A_TIME: Mutex<()> = Mutex::const_new(());

/// The outages that a command would cause, one line each. Keep it until the command is committed.
pub(super) struct Outages {
    pub(super) lines: Vec<String>,
    /// Whether the command must not be executed.
    pub(super) is_refused: bool,
    _turn: Option<MutexGuard<'static, ()>>,
}

impl Outages {
    /// Without a quorum nothing is refused, because each holder then decides alone.
    pub(super) async fn predict(
        fleet: &FleetHandle,
        context: &CallContext,
        command: &Command,
        refuse_outage: bool,
    ) -> Self {
        let may_refuse = refuse_outage && !fleet.serving.is_local_only();
        let mut turn = None;
        if may_refuse {
            turn = timeout_at(context.deadline, ONE_AT_A_TIME.lock()).await.ok();
        }
        let before = fleet.serving.state();
        let mut after = State::clone(&before);
        after.apply_locally(0, command.clone());
        let mut services = services_left_without_servers(&before, &after);
        if !services.is_empty() {
            // Another VRRP daemon may still serve them.
            let responses = fleet.query_directors().await;
            let groups = VipIndex::new(before.declared_document());
            let reports = GroupReports::new(&responses);
            services.retain(|view| drain_warning(&groups, view, &reports).is_none());
        }
        let lines = services.iter().map(|view| {
            format!("service {} has no other real server: new clients are refused", view.name)
        });
        Self { lines: lines.collect(), is_refused: may_refuse && !services.is_empty(), _turn: turn }
    }
}
