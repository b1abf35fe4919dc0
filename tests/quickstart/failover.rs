//! The first part of `deploy/quickstart`: a failover with default timing. It needs no IPVS, so it runs in real time.

use std::time::{Duration, Instant};

use lvsmesh_tests::document::{Document, LVS_1, LVS_2, VIP};
use lvsmesh_tests::fleet::{Options, machines};
use lvsmesh_tests::probe::{Echo, Prober};
use lvsmesh_tests::{Fleet, eventually};

use super::print::{duration, heading, say, typed};

pub(crate) fn show() {
    heading("A failover on this machine's kernel, in real time, with default settings");
    say(
        "Two directors and a witness run in network namespaces. A client sends 1,000 datagrams a second to the VIP.",
    );
    let fleet = Fleet::start_on(machines(), &Options { pure: true, ..Options::default() });
    let _echoes = [LVS_1.0, LVS_2.0].map(|name| Echo::start(fleet.lab.node(name)));
    fleet.apply(&Document { attach: "responder", ..Document::vip_alone() });
    let prober = Prober::start(fleet.client(), VIP);
    let answering = || prober.answering(Duration::from_millis(100));
    eventually("the standby is ready", Duration::from_secs(60), || {
        (fleet.ctl.run(&["node", "can-stop", &answering()?]).code == 0).then_some(())
    });
    typed("lvsctl status");
    say(fleet.ctl.run(&["status"]).out.trim_end());

    let holder = eventually("the VIP answers", Duration::from_secs(60), answering);
    let failed_at = Instant::now();
    fleet.lab.cut(&holder);
    let successor = eventually("the standby takes over", Duration::from_secs(60), || {
        answering().filter(|name| *name != holder)
    });
    let downtime = prober.longest_silence(failed_at).expect("both directors have answered").length;
    // Fails if two machines have answered one datagram.
    drop(prober);
    say(&format!(
        "\nThe host of {holder} went silent, as in a power failure. {successor} now holds {VIP}."
    ));
    say(&format!("Downtime: {}. No datagram was answered twice.", duration(downtime)));
    say(
        "keepalived's default settings take about 3,000 ms; docs/performance.md has the comparison.",
    );
}
