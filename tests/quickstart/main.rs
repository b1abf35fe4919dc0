//! `deploy/quickstart`: demonstrates the reference deployment with real requests.

mod download;
mod failover;
mod print;
mod routed;
mod shell;

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use download::Download;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::pages::{HttpClient, Request};
use lvsmesh_tests::probe::Prober;
use lvsmesh_tests::reference::{FailoverWindow, ReferenceDeployment, failures_outside_windows};
use lvsmesh_tests::{eventually, timing};
use print::{format_duration, print_command, print_heading, print_line};

fn main() -> ExitCode {
    let demonstration: fn() = match std::env::args().skip(1).collect::<Vec<_>>().as_slice() {
        [] => || run_demo(false),
        [argument] if argument == "--shell" => || run_demo(true),
        [argument] if argument == "--routed" => routed::run_demo,
        [argument] if argument == "--failover" => failover::run_demo,
        other => {
            print_line(&format!("usage: quickstart [--shell|--routed|--failover], not {other:?}"));
            return ExitCode::from(2);
        }
    };
    timing::extend_timeouts();
    std::panic::set_hook(Box::new(|panic| {
        let message = panic.payload_as_str().unwrap_or_default();
        print_line(&format!("\nerror: {}", panic_summary(message)));
        if let Some(directory) = std::env::var_os("LVSMESH_LOGS") {
            // The summary is printed, whether or not the details can be saved.
            drop(std::fs::write(Path::new(&directory).join("failure.log"), panic.to_string()));
        }
    }));
    std::panic::catch_unwind(demonstration).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// The first line of a panic message, without the values that an assertion compares.
fn panic_summary(message: &str) -> &str {
    let line = message.lines().next().unwrap_or_default();
    line.split_once("` failed: ").map_or(line, |(_, reason)| reason)
}

fn run_demo(offer_shell: bool) {
    let mut deployment = start_deployment();
    show_load_balancing(&deployment);
    show_ipvs_table(&deployment);
    let download = show_rolling_deployment(&deployment);

    let (client, prober) = (deployment.start_client(), deployment.start_prober());
    let windows = [show_holder_crash, show_failback].map(|show| {
        let window = show(&mut deployment, &prober);
        download.show_progress();
        window
    });
    assert_no_loss_outside_failovers(&client, &windows);
    drop((client, prober));

    if offer_shell {
        shell::prompt_for_shells(&deployment);
    } else {
        print_next_steps();
    }
}

fn start_deployment() -> ReferenceDeployment {
    print_heading("Load balancing with IPVS: two directors, two real servers and a client");
    print::explain_timing();
    let deployment = ReferenceDeployment::start();
    for (name, address, role) in [
        (LVS_1.0, LVS_1.1, "director"),
        (LVS_2.0, LVS_2.1, "director and server"),
        (RS_1.0, RS_1.1, "server"),
        (CLIENT.0, CLIENT.1, "asks for pages"),
    ] {
        print_line(&format!("  {name:<7} {address:<15} {role}"));
    }
    let mut document = Document::reference("0s");
    document.pools_and_services = document.pools_and_services.replace("scheduler: wlc, ", "");
    deployment.fleet.apply(&document);
    deployment.wait_until_ready();
    deployment.fleet.ctl.fail_over(&["--to", LVS_1.0]);
    deployment.fleet.wait_until_held_by(LVS_1.0);
    // A director lists a real server only after its reconciler has added it.
    eventually("both real servers get requests", Duration::from_secs(60), || {
        (deployment.fetch_once().ok()? != deployment.fetch_once().ok()?).then_some(())
    });
    print_command("lvsctl status");
    print_line(deployment.fleet.ctl.run(&["status"]).out.trim_end());
    deployment
}

fn show_load_balancing(deployment: &ReferenceDeployment) {
    print_command(&format!(
        "curl http://{VIP}/    # eight times; each response names its real server"
    ));
    print_line(&deployment.fetch_many(8).join("  "));
}

fn show_ipvs_table(deployment: &ReferenceDeployment) {
    print_command("lvsctl ipvs list");
    let listing = deployment.fleet.ctl.run(&["ipvs", "list"]).expect_success();
    print_line(listing.trim_end());
    for address in [RS_1.1, LVS_2.1] {
        let line = listing.lines().find(|line| line.contains(&format!("-> {address}:80")));
        assert!(
            line.is_some_and(|line| line.contains("Route   3")),
            "{address} is in the table with weight 3"
        );
    }
}

/// Returns a download that has started while a server was drained, so that no hash can be relied on to find its server.
fn show_rolling_deployment(deployment: &ReferenceDeployment) -> Download {
    print_heading(
        "A rolling deployment drains each real server in turn. A download starts meanwhile",
    );
    let run = |command: &str| {
        print_command(&format!("lvsctl {command}"));
        let arguments = Vec::from_iter(["--timeout", "60s"].into_iter().chain(command.split(' ')));
        let _done = deployment.fleet.ctl.run(&arguments).expect_success();
    };
    run(&format!("drain {}", RS_1.1));
    run(&format!("undrain {} --wait", RS_1.1));
    run(&format!("drain {}", LVS_2.1));
    let download = Download::start(deployment.fleet.client());
    run(&format!("undrain {} --wait", LVS_2.1));
    // A crash may lose the connections of the last 3 s.
    std::thread::sleep(Duration::from_secs(3));
    download
}

fn print_failover_result(
    deployment: &ReferenceDeployment,
    window: &FailoverWindow,
    requests: &[Request],
    new_holder: &str,
) {
    let lost = requests.iter().filter(|request| request.result.is_err()).count();
    print_line(&format!(
        "{new_holder} now holds {VIP}. The outage lasted {}; {lost} of {} page requests were lost.",
        format_duration(window.outage.duration),
        requests.len(),
    ));
    assert_eq!(
        deployment.fleet.wait_for_holder(),
        new_holder,
        "who answers has the VIP, and nobody else"
    );
}

/// Waits for ten more requests, so that the time after a failover is observed too.
fn wait_for_more_requests(client: &HttpClient) {
    let before = client.requests().len();
    eventually("the client goes on", Duration::from_secs(20), || {
        (client.requests().len() >= before + 10).then_some(())
    });
}

fn show_holder_crash(deployment: &mut ReferenceDeployment, prober: &Prober) -> FailoverWindow {
    print_heading(&format!(
        "{} holds the VIP. Its agent is killed while the client keeps sending requests",
        LVS_1.0
    ));
    let client = deployment.start_client();
    wait_for_more_requests(&client);
    let killed_at = deployment.fleet.kill(LVS_1.0);
    let window = deployment.measure_failover(prober, killed_at, LVS_2.0);
    wait_for_more_requests(&client);
    print_failover_result(deployment, &window, &client.requests(), LVS_2.0);
    assert_both_real_servers_serve(deployment);
    window
}

fn show_failback(deployment: &mut ReferenceDeployment, prober: &Prober) -> FailoverWindow {
    print_heading(&format!("The agent of {} is restarted, and the VIP is moved back", LVS_1.0));
    deployment.fleet.agent_mut(LVS_1.0).start();
    deployment.fleet.wait_until_converged();
    let client = deployment.start_client();
    wait_for_more_requests(&client);
    print_command(&format!("lvsctl failover --to {}", LVS_1.0));
    let moved_at = Instant::now();
    print_line(deployment.fleet.ctl.fail_over(&["--to", LVS_1.0]).trim_end());
    let window = deployment.measure_failover(prober, moved_at, LVS_1.0);
    wait_for_more_requests(&client);
    print_failover_result(deployment, &window, &client.requests(), LVS_1.0);
    window
}

fn assert_both_real_servers_serve(deployment: &ReferenceDeployment) {
    for name in [LVS_2.0, RS_1.0] {
        eventually(&format!("{name} serves after the failover"), Duration::from_secs(5), || {
            deployment.fetch_many(2).iter().any(|page| page == name).then_some(())
        });
    }
}

fn assert_no_loss_outside_failovers(client: &HttpClient, windows: &[FailoverWindow]) {
    let outside = failures_outside_windows(&client.requests(), windows);
    assert!(outside.is_empty(), "requests were lost while nothing was wrong: {outside:#?}");
}

fn print_next_steps() {
    print_heading("Your turn");
    print_line(
        "deploy/quickstart --shell    the same fleet, left up, with a shell on each machine. Try there:",
    );
    print_line("    lvsctl status            the holder, and the state of each real server");
    print_line(
        "    lvsctl get -o yaml       the document; edit it and apply it with `lvsctl apply -f FILE`",
    );
    print_line("    lvsctl ipvs list         the table as ipvsadm prints it");
    print_line(
        "docs/install.md              install a fleet on your own machines; docs/migrate.md replaces keepalived",
    );
}
