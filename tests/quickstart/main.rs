//! `deploy/quickstart`: the reference deployment at work, shown by real requests.

mod failover;
mod print;
mod routed;
mod shell;

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::pages::{Client, Request};
use lvsmesh_tests::probe::Prober;
use lvsmesh_tests::reference::{Reference, Window, lost_outside};
use lvsmesh_tests::{eventually, pace};
use print::{duration, heading, say, typed};

fn main() -> ExitCode {
    let demonstration: fn() = match std::env::args().skip(1).collect::<Vec<_>>().as_slice() {
        [] => || show(false),
        [argument] if argument == "--shell" => || show(true),
        [argument] if argument == "--routed" => routed::show,
        [argument] if argument == "--failover" => failover::show,
        other => {
            say(&format!("usage: quickstart [--shell|--routed|--failover], not {other:?}"));
            return ExitCode::from(2);
        }
    };
    pace::be_patient();
    std::panic::set_hook(Box::new(|panic| {
        let message = panic.payload_as_str().unwrap_or_default();
        say(&format!("\nerror: {}", summary(message)));
        if let Some(directory) = std::env::var_os("LVSMESH_LOGS") {
            // The summary is printed, whether or not the details can be saved.
            drop(std::fs::write(Path::new(&directory).join("failure.log"), panic.to_string()));
        }
    }));
    std::panic::catch_unwind(demonstration).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// The first line of a panic message, without the values that an assertion compares.
fn summary(message: &str) -> &str {
    let line = message.lines().next().unwrap_or_default();
    line.split_once("` failed: ").map_or(line, |(_, reason)| reason)
}

fn show(shell: bool) {
    let mut running = bring_up();
    alternate(&running);
    listing(&running);

    let (client, prober) = (running.client(), running.prober());
    let windows = vec![crash(&mut running, &prober), come_back(&mut running, &prober)];
    nothing_else_was_lost(&client, &windows);
    drop((client, prober));

    if shell {
        shell::offer(&running);
    } else {
        next();
    }
}

fn bring_up() -> Reference {
    heading("Load balancing with IPVS: two directors, two real servers and a client");
    print::explain_timing();
    let running = Reference::start();
    for (name, address, what) in [
        (LVS_1.0, LVS_1.1, "director"),
        (LVS_2.0, LVS_2.1, "director and server"),
        (RS_1.0, RS_1.1, "server"),
        (CLIENT.0, CLIENT.1, "asks for pages"),
    ] {
        say(&format!("  {name:<7} {address:<15} {what}"));
    }
    running.serve("0s");
    move_vip_to_first(&running);
    running.fleet.held_by(LVS_1.0);
    // A director lists a real server only after its reconciler has added it.
    eventually("both real servers get requests", Duration::from_secs(60), || {
        (running.page().ok()? != running.page().ok()?).then_some(())
    });
    typed("lvsctl status");
    say(running.fleet.ctl.run(&["status"]).out.trim_end());
    running
}

/// Returns the output of `lvsctl failover`, which is refused until the director is ready.
fn move_vip_to_first(running: &Reference) -> String {
    eventually("the move is accepted", Duration::from_secs(30), || {
        let run = running.fleet.ctl.run(&["failover", "--to", LVS_1.0]);
        (run.code == 0).then_some(run.out)
    })
}

fn alternate(running: &Reference) {
    typed(&format!("curl http://{VIP}/    # eight times; each response names its real server"));
    let pages = running.pages(8);
    say(&pages.join("  "));
    for pair in pages.windows(2) {
        assert_ne!(pair.first(), pair.last(), "with persistence 0 the pages alternate: {pages:?}");
    }
}

fn listing(running: &Reference) {
    typed("lvsctl ipvs list");
    let listing = running.fleet.ctl.run(&["ipvs", "list"]).succeeded();
    say(listing.trim_end());
    for address in [RS_1.1, LVS_2.1] {
        let line = listing.lines().find(|line| line.contains(&format!("-> {address}:80")));
        assert!(
            line.is_some_and(|line| line.contains("Route   3")),
            "{address} is in the table with weight 3"
        );
    }
}

/// What a failover cost.
fn report(running: &Reference, window: &Window, requests: &[Request], to: &str) {
    let lost = requests.iter().filter(|request| request.answer.is_err()).count();
    say(&format!(
        "{to} now holds {VIP}. The outage lasted {}; {lost} of {} page requests were lost.",
        duration(window.silence.length),
        requests.len(),
    ));
    assert_eq!(running.fleet.holder(), to, "who answers has the VIP, and nobody else");
}

/// Waits until the client has asked a few times more, so that what follows a failover is seen too.
fn settle(client: &Client) {
    let before = client.requests().len();
    eventually("the client goes on", Duration::from_secs(20), || {
        (client.requests().len() >= before + 10).then_some(())
    });
}

fn crash(running: &mut Reference, prober: &Prober) -> Window {
    heading(&format!(
        "{} holds the VIP. Its agent is killed while the client keeps sending requests",
        LVS_1.0
    ));
    let client = running.client();
    settle(&client);
    let from = running.fleet.kill(LVS_1.0);
    let window = running.window(prober, from, LVS_2.0);
    settle(&client);
    report(running, &window, &client.requests(), LVS_2.0);
    both_serve(running);
    window
}

fn come_back(running: &mut Reference, prober: &Prober) -> Window {
    heading(&format!("The agent of {} is restarted, and the VIP is moved back", LVS_1.0));
    running.fleet.agent_mut(LVS_1.0).start();
    running.fleet.converged();
    let client = running.client();
    settle(&client);
    typed(&format!("lvsctl failover --to {}", LVS_1.0));
    let from = Instant::now();
    say(move_vip_to_first(running).trim_end());
    let window = running.window(prober, from, LVS_1.0);
    settle(&client);
    report(running, &window, &client.requests(), LVS_1.0);
    window
}

/// Asks by itself: two clients that ask in step may each get one server all the time.
fn both_serve(running: &Reference) {
    for name in [LVS_2.0, RS_1.0] {
        eventually(&format!("{name} serves after the failover"), Duration::from_secs(5), || {
            running.pages(2).iter().any(|page| page == name).then_some(())
        });
    }
}

fn nothing_else_was_lost(client: &Client, windows: &[Window]) {
    let outside = lost_outside(&client.requests(), windows);
    assert!(outside.is_empty(), "requests were lost while nothing was wrong: {outside:#?}");
}

/// What to type now.
fn next() {
    heading("Your turn");
    say(
        "deploy/quickstart --shell    the same fleet, left up, with a shell on each machine. Try there:",
    );
    say("    lvsctl status            the holder, and the state of each real server");
    say(
        "    lvsctl get -o yaml       the document; edit it and apply it with `lvsctl apply -f FILE`",
    );
    say("    lvsctl ipvs list         the table as ipvsadm prints it");
    say(
        "docs/install.md              install a fleet on your own machines; docs/migrate.md replaces keepalived",
    );
}
