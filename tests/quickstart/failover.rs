//! The first part of `deploy/quickstart`: a failover with the `default` profile. It needs no IPVS, so it runs in real
//! time wherever the host allows network namespaces.

use std::time::{Duration, Instant};

use lvsmesh_tests::document::{Document, LVS_1, LVS_2, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::probe::{Echo, Prober};
use lvsmesh_tests::{Fleet, eventually, timing};

use super::print::{
    explain_timing, format_duration, is_emulated, print_command, print_heading, print_line,
};

pub(crate) fn run_demo() {
    if is_emulated() {
        print_heading("A failover in an emulated machine");
        explain_timing();
    } else {
        let profile = timing::profile();
        print_heading(&format!("A failover in real time, with the `{profile}` timing profile"));
    }
    print_line(
        "Two directors and a witness run in network namespaces. A client sends 1,000 datagrams a second to the VIP.",
    );
    let fleet = Fleet::start_on(
        reference_lab(),
        &Options { dedicated_directors: true, ..Options::default() },
    );
    let _echoes = [LVS_1.0, LVS_2.0].map(|name| Echo::start(fleet.lab.node(name)));
    fleet.apply(&Document { attach: "responder", ..Document::vip_only() });
    let prober = Prober::start(fleet.client(), VIP);
    let current_responder = || prober.current_responder(Duration::from_millis(100));
    eventually("the standby is ready", Duration::from_secs(60), || {
        (fleet.ctl.run(&["node", "can-stop", &current_responder()?]).code == 0).then_some(())
    });
    print_command("lvsctl status");
    print_line(fleet.ctl.run(&["status"]).out.trim_end());

    let holder = eventually("the VIP answers", Duration::from_secs(60), current_responder);
    let failed_at = Instant::now();
    fleet.lab.cut_off(&holder);
    let successor = eventually("the standby takes over", Duration::from_secs(60), || {
        current_responder().filter(|name| *name != holder)
    });
    let downtime = prober.longest_outage(failed_at).expect("both directors have answered").duration;
    // Fails if two machines have answered one datagram.
    drop(prober);
    print_line(&format!(
        "\nThe host of {holder} went silent, as in a power failure. {successor} now holds {VIP}."
    ));
    print_line(&format!(
        "Downtime: {}. No datagram was answered twice.",
        format_duration(downtime)
    ));
    print_line(if is_emulated() {
        "docs/performance.md has the times on a real kernel, beside keepalived's."
    } else {
        "keepalived's default settings take about 3,000 ms; docs/performance.md has the comparison."
    });
}
