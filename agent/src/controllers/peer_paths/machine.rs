//! Reads this machine's networks for the second paths. That may wait for the kernel's RTNL lock, so it runs beside
//! the probes.

use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::fleet::peer_paths::{Networks, Offering};
use lvsmesh_core::model::{Document, NodeId};
use lvsmesh_core::state::State;
use lvsmesh_kernel::machine_addresses;
use nix::net::if_::if_nametoindex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::config::Config;
use crate::fleet::sets::held_sets::groups_allowed_on;
use crate::node::spare_records;

const READ_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Machine {
    pub(super) networks: Networks,
    /// Whether it listens on all addresses, and has had its registered address since it booted.
    pub(super) may_use_spares: bool,
}

pub(super) struct MachineWatcher {
    config: Arc<Config>,
    /// At most one.
    reads: JoinSet<Option<Machine>>,
    last_read: Option<(Instant, Arc<Document>)>,
    /// `may_use_spares` of the last result, if there is one.
    last_result: Option<bool>,
}

impl MachineWatcher {
    pub(super) fn new(config: Arc<Config>) -> Self {
        Self { config, reads: JoinSet::new(), last_read: None, last_result: None }
    }

    pub(super) const fn has_read(&self) -> bool {
        self.last_result.is_some()
    }

    /// Starts a read if the last one is old, or was for another document.
    pub(super) fn read_if_due(&mut self, state: &Arc<State>, own_id: NodeId) {
        let is_current = self.last_read.as_ref().is_some_and(|(at, document)| {
            at.elapsed() < READ_INTERVAL && Arc::ptr_eq(document, state.document())
        });
        if !is_current && self.reads.is_empty() {
            self.last_read = Some((Instant::now(), Arc::clone(state.document())));
            let (config, state) = (Arc::clone(&self.config), Arc::clone(state));
            let is_enabled = self.last_result == Some(true);
            self.reads.spawn_blocking(move || read(&config, &state, own_id, is_enabled));
        }
    }

    /// Waits for the next result. Cancel safe.
    pub(super) async fn changed(&mut self) -> Machine {
        let Some(Ok(Some(machine))) = self.reads.join_next().await else {
            return std::future::pending().await;
        };
        self.last_result = Some(machine.may_use_spares);
        machine
    }
}

fn read(config: &Config, state: &State, own_id: NodeId, is_enabled: bool) -> Option<Machine> {
    let (member, addresses) = (state.member(own_id)?, machine_addresses().ok()?);
    let registered = member.grpc.ip();
    let groups = config.interfaces.vips(&groups_allowed_on(state, own_id));
    let interfaces =
        groups.iter().filter_map(|vip| if_nametoindex(vip.interface.as_str()).ok()).collect();
    let offering = match member.is_director() {
        true => Offering::Director(&interfaces),
        false => Offering::Witness(&member.addresses),
    };
    let vips =
        state.declared_document().vips.iter().flat_map(|vip| vip.addresses.clone()).collect();
    let listens_everywhere =
        [config.listen.grpc, config.listen.lease].iter().all(|it| it.ip().is_unspecified());
    let has_address = addresses.iter().any(|(_, own)| own.addr() == registered);
    Some(Machine {
        networks: Networks::new(&addresses, registered, vips, offering),
        may_use_spares: is_enabled
            || (listens_everywhere
                && spare_records::has_had_address(&config.run_dir, registered, has_address)),
    })
}
