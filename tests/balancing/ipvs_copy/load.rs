//! The copy of a large table that changes while it is read.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use lvsmesh_tests::document::VIP;
use lvsmesh_tests::timing::log_line;

use super::site::{A, ACK, B, RST, SYN, Shape, Site, WLC_PORT};

const IDLE: u32 = 100_000;
/// So many connections are opened and reset ten times a second. Their entries expire 10 s later.
const SHORT_PER_TICK: u32 = 100;
const TICK: Duration = Duration::from_millis(100);
const MAX_TICKS: u32 = 3000;

#[test]
fn rebooted_standby_gets_100000_idle_connections_while_others_expire() {
    let mut site = Site::start(Shape::default());
    let service = (VIP, WLC_PORT);
    site.fleet.agent_mut(B).stop_with(nix::sys::signal::Signal::SIGTERM);
    for first in (0..IDLE).step_by(500) {
        site.send_segments(service, first..first + 500, &[SYN, ACK]);
        sleep(TICK / 5);
    }

    let epoch_before = site.fleet.ctl.status().map(|it| it.vips[0].epoch);
    site.fleet.lab.run_on(
        B,
        "nft 'table ip t { chain c { type filter hook input priority 0; tcp dport 7400 drop; }; }'",
    );
    site.fleet.agent_mut(B).start();

    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let started_at = Instant::now();
            for tick in (0..MAX_TICKS).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                let first = IDLE + tick * SHORT_PER_TICK;
                site.send_segments(service, first..first + SHORT_PER_TICK, &[SYN, ACK, RST]);
                sleep((TICK * (tick + 1)).saturating_sub(started_at.elapsed()));
            }
        });
        sleep(Duration::from_secs(12));
        site.fleet.lab.run_on(B, "nft delete table ip t");
        let started_at = Instant::now();
        site.wait_for_copy(B, "complete");
        log_line(&format!("the first copy took {:?}", started_at.elapsed()));
        is_done.store(true, Ordering::Relaxed);
    });
    // The listing would skip rows while the others expire.
    sleep(Duration::from_secs(15));
    assert_eq!(site.established_clients(B).range(..IDLE).count(), IDLE as usize);
    assert_eq!(
        site.fleet.ctl.status().map(|it| it.vips[0].epoch),
        epoch_before,
        "{A} has lost its lease"
    );
}
