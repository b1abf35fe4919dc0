//! A site whose holder has very many connections.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::{A, ACK, B, RST, SYN, Site, WLC_PORT};
use crate::document::VIP;
use crate::eventually;
use crate::timing::log_line;

const TICK: Duration = Duration::from_millis(100);
/// So many connections are opened and reset in each tick.
const SHORT_PER_TICK: u32 = 100;
const MAX_TICKS: u32 = 6000;
const MAX_LISTINGS: u32 = 3;
/// The entry of a reset connection expires after 10 s.
const SHORT_LIFETIME: Duration = Duration::from_secs(11);

impl Site {
    /// Establishes an entry for each of the numbered `clients` on the holder, slowly enough that none is dropped.
    pub fn open_connections(&self, clients: Range<u32>) {
        for first in clients.clone().step_by(500) {
            self.send_segments((VIP, WLC_PORT), first..clients.end.min(first + 500), &[SYN, ACK]);
            sleep(TICK / 10);
        }
    }

    /// Opens `idle` connections while the standby's agent is stopped, and lets the holder reach it while 1,000 others
    /// expire each second. Returns the time until the standby is complete.
    ///
    /// Panics if it then lacks one, or if the holder has lost its lease.
    pub fn measure_first_copy(&mut self, idle: u32) -> Duration {
        self.fleet.agent_mut(B).stop_with(Signal::SIGTERM);
        self.open_connections(0..idle);
        let epoch = |site: &Self| site.fleet.ctl.status().map(|it| it.vips[0].epoch);
        let epoch_before = epoch(self);
        let cut = "table inet cut { chain c { type filter hook input priority 0; tcp dport 7400 reject with tcp reset; }; }";
        self.fleet.lab.run_on(B, &format!("nft '{cut}'"));
        self.fleet.agent_mut(B).start();

        let is_done = AtomicBool::new(false);
        let time = std::thread::scope(|scope| {
            scope.spawn(|| self.open_and_reset_connections(idle, &is_done));
            sleep(SHORT_LIFETIME);
            self.fleet.lab.run_on(B, "nft delete table inet cut");
            let started_at = Instant::now();
            eventually("the standby is complete", TICK * MAX_TICKS, || {
                sleep(TICK * 5);
                let copy = self.fleet.ctl.status()?.node(B)?.connections.clone()?;
                assert!(!copy.reason.contains("too large"), "{}", copy.reason);
                (copy.state == "complete").then_some(())
            });
            is_done.store(true, Ordering::Relaxed);
            started_at.elapsed()
        });
        log_line(&format!("the first copy took {time:.1?}"));
        // A listing skips rows while others expire, also the agents' markers.
        sleep(SHORT_LIFETIME * 2);
        let mut missing = BTreeSet::from_iter(0..idle);
        for _ in 0..MAX_LISTINGS {
            if !missing.is_empty() {
                missing = &missing - &self.established_clients(B);
            }
        }
        assert!(
            missing.is_empty(),
            "{B} lacks {missing:?}, of which {A} has {:?}",
            &missing & &self.established_clients(A)
        );
        assert_eq!(epoch(self), epoch_before, "{A} has lost its lease");
        time
    }

    fn open_and_reset_connections(&self, first_client: u32, is_done: &AtomicBool) {
        let started_at = Instant::now();
        for tick in (0..MAX_TICKS).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            let first = first_client + tick * SHORT_PER_TICK;
            self.send_segments((VIP, WLC_PORT), first..first + SHORT_PER_TICK, &[SYN, ACK, RST]);
            sleep((TICK * (tick + 1)).saturating_sub(started_at.elapsed()));
        }
    }
}
