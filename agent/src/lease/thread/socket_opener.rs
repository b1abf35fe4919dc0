//! Resolves the groups' interfaces and opens their sockets. On a busy machine that can block for longer than a lease,
//! so a holder does it on a separate thread, and keeps its current groups until the new ones are ready.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::mpsc::{Receiver, Sender, channel};

use lvsmesh_core::model::Vip;

use crate::lease::advert_socket::{AdvertKey, AdvertSocket, AdvertSocketSpec};
use crate::lease::commands::{LeaseCommand, LeaseInputs};
use crate::lease::interface::{Interface, ResolveError, resolve_interfaces};
use crate::lease::segment::{Segment, SegmentKey, SegmentSpec};

/// The groups to set up.
#[derive(Clone)]
pub(super) struct SetupRequest {
    pub(super) vips: Vec<Vip>,
    pub(super) trial_vips: BTreeSet<IpAddr>,
    /// The segments that are already open.
    pub(super) open_segments: BTreeMap<SegmentKey, SegmentSpec>,
    pub(super) open_advert_sockets: BTreeMap<AdvertKey, AdvertSocketSpec>,
}

/// The groups with their interfaces, and the sockets that they need in addition to the open ones.
pub(super) struct Setup {
    pub(super) groups: Vec<(Vip, Result<Interface, ResolveError>)>,
    pub(super) new_segments: BTreeMap<SegmentKey, Result<Segment, String>>,
    pub(super) new_advert_sockets: BTreeMap<AdvertKey, Result<AdvertSocket, String>>,
}

impl SetupRequest {
    pub(super) fn run(self) -> Setup {
        let interfaces = resolve_interfaces(&self.vips, &self.trial_vips);
        let groups: Vec<_> = self.vips.into_iter().zip(interfaces).collect();
        let usable =
            groups.iter().filter_map(|(vip, interface)| Some((vip, interface.as_ref().ok()?)));
        let new_advert_sockets = AdvertSocketSpec::for_groups(usable.clone())
            .into_iter()
            .filter(|(key, spec)| self.open_advert_sockets.get(key) != Some(spec))
            .map(|(key, spec)| (key, AdvertSocket::open(key, spec)))
            .collect();
        let changed = SegmentSpec::for_groups(usable)
            .into_iter()
            .filter(|(key, spec)| self.open_segments.get(key) != Some(spec));
        Setup {
            new_segments: changed.map(|(key, spec)| (key, Segment::open(key, spec))).collect(),
            new_advert_sockets,
            groups,
        }
    }
}

/// Runs setup requests in the background.
pub(super) struct SocketOpener {
    lease_inputs: LeaseInputs,
    /// Incremented for each request. The results of older requests are obsolete.
    generation: u64,
    is_pending: bool,
    results_tx: Sender<(u64, Setup)>,
    results_rx: Receiver<(u64, Setup)>,
}

impl SocketOpener {
    pub(super) fn new(lease_inputs: LeaseInputs) -> Self {
        let (results_tx, results_rx) = channel();
        Self { lease_inputs, generation: 0, is_pending: false, results_tx, results_rx }
    }

    pub(super) const fn is_pending(&self) -> bool {
        self.is_pending
    }

    pub(super) const fn cancel(&mut self) {
        (self.generation, self.is_pending) = (self.generation + 1, false);
    }

    /// Runs `request` on a new thread. [`LeaseCommand::Opened`] signals completion.
    pub(super) fn start(&mut self, request: SetupRequest) -> io::Result<()> {
        let (generation, results_tx, inputs) =
            (self.generation, self.results_tx.clone(), self.lease_inputs.clone());
        std::thread::Builder::new().name("opener".to_owned()).spawn(move || {
            if results_tx.send((generation, request.run())).is_ok() {
                inputs.send_command(LeaseCommand::Opened);
            }
        })?;
        self.is_pending = true;
        Ok(())
    }

    /// Returns the result of the newest request if it is ready, and closes obsolete ones.
    pub(super) fn take_result(&mut self) -> Option<Setup> {
        for (generation, setup) in self.results_rx.try_iter() {
            if generation == self.generation {
                self.is_pending = false;
                return Some(setup);
            }
            close_in_background(setup);
        }
        None
    }
}

/// Closes sockets on another thread, because each packet socket takes about 15 ms (an RCU grace period).
pub(super) fn close_in_background(sockets: impl Send + 'static) {
    let closer = std::thread::Builder::new().name("closer".to_owned()).stack_size(64 * 1024);
    if let Err(error) = closer.spawn(move || drop(sockets)) {
        // The failed spawn has already dropped the sockets, on this thread.
        tracing::debug!(%error, "cannot start a thread to close the VIP sockets; lease heartbeats may be delayed briefly");
    }
}
