//! Opens the sockets of changed VIP groups on a thread of its own. The kernel makes whoever opens a packet socket wait, on a busy machine for longer than a
//! lease lasts; so a holder goes on with the groups that it has until the new ones are ready.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};

use lvsmesh_core::model::Vip;

use crate::lease::commands::{LeaseInputs, Order};
use crate::lease::vip_group::Group;

/// Groups that are being opened.
pub(super) struct Opening {
    inputs: LeaseInputs,
    /// Counts the lists of groups that came from the applied state: only the last one is wanted.
    list: u64,
    done: Sender<Opened>,
    opened: Receiver<Opened>,
}

/// Groups whose sockets are open.
pub(super) struct Opened {
    list: u64,
    /// The whole list that they are of.
    pub(super) vips: Vec<Vip>,
    /// Those of it that are new or changed.
    pub(super) groups: Vec<Group>,
}

impl Opening {
    pub(super) fn new(inputs: LeaseInputs) -> Self {
        let (done, opened) = channel();
        Self { inputs, list: 0, done, opened }
    }

    /// There is a newer list than any that is being opened.
    pub(super) fn outdate(&mut self) {
        self.list += 1;
    }

    /// Opens the groups of the present list; [`Order::Opened`] says when that is done.
    pub(super) fn begin(
        &self,
        vips: Vec<Vip>,
        open: impl FnOnce() -> Vec<Group> + Send + 'static,
    ) -> io::Result<()> {
        let (list, done, inputs) = (self.list, self.done.clone(), self.inputs.clone());
        let work = move || {
            if done.send(Opened { list, vips, groups: open() }).is_ok() {
                inputs.order(Order::Opened);
            }
        };
        std::thread::Builder::new().name("opener".to_owned()).spawn(work).map(drop)
    }

    /// The next groups that are open, and whether they are still wanted.
    pub(super) fn next(&self) -> Option<(Opened, bool)> {
        let opened = self.opened.try_recv().ok()?;
        let wanted = opened.list == self.list;
        Some((opened, wanted))
    }
}
