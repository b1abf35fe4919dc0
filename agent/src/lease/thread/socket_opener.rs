//! Opens the sockets of changed VIP groups on a separate thread. On a busy machine, opening a packet socket can block
//! for longer than a lease. So a holder keeps its current groups until the new ones are ready.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};

use lvsmesh_core::model::Vip;

use crate::lease::commands::{LeaseCommand, LeaseInputs};
use crate::lease::vip_group::Group;

/// Opens VIP groups in the background, and queues the results.
pub(super) struct SocketOpener {
    lease_inputs: LeaseInputs,
    /// Incremented for each new list of groups from the applied state. Results for older lists are obsolete.
    generation: u64,
    results_tx: Sender<OpenedGroups>,
    results_rx: Receiver<OpenedGroups>,
}

pub(super) struct OpenedGroups {
    generation: u64,
    pub(super) desired_vips: Vec<Vip>,
    /// The new or changed groups of that list, with open sockets.
    pub(super) groups: Vec<Group>,
}

impl SocketOpener {
    pub(super) fn new(lease_inputs: LeaseInputs) -> Self {
        let (results_tx, results_rx) = channel();
        Self { lease_inputs, generation: 0, results_tx, results_rx }
    }

    pub(super) fn invalidate_pending_results(&mut self) {
        self.generation += 1;
    }

    /// Runs `open` on a new thread. [`LeaseCommand::Opened`] signals completion.
    pub(super) fn open_groups_in_background(
        &self,
        desired_vips: Vec<Vip>,
        open: impl FnOnce() -> Vec<Group> + Send + 'static,
    ) -> io::Result<()> {
        let (generation, results_tx, inputs) =
            (self.generation, self.results_tx.clone(), self.lease_inputs.clone());
        let work = move || {
            if results_tx.send(OpenedGroups { generation, desired_vips, groups: open() }).is_ok() {
                inputs.send_command(LeaseCommand::Opened);
            }
        };
        std::thread::Builder::new().name("opener".to_owned()).spawn(work).map(drop)
    }

    /// Returns the next result, and whether it belongs to the current list of groups.
    pub(super) fn next_result(&self) -> Option<(OpenedGroups, bool)> {
        let opened = self.results_rx.try_recv().ok()?;
        let is_current = opened.generation == self.generation;
        Some((opened, is_current))
    }
}
