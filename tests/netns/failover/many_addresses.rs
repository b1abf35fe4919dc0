//! Fleets with thousands of addresses with `attach: address`, which the kernel takes seconds to add or remove.

use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1, LVS_2};
use lvsmesh_tests::eventually;
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::many_addresses::ManyAddresses;
use lvsmesh_tests::probe::{Echo, probe_once};
use nix::sys::signal::Signal;

const DIRECTORS: [&str; 2] = [LVS_1.0, LVS_2.0];
const TIMEOUT: Duration = Duration::from_secs(60);

/// Records for each of 19 groups that becomes master whether a program can bind to its last address, as 1 or 0. An IPv6
/// address's local route would not show that, because the kernel adds the route after it has acknowledged the address.
const CHECK_LAST_ADDRESS: &str = r#"[notify]
command = ['/bin/sh', '-c', """
[ $2 = MASTER ] || exit 0
last=$((${1#g} < 19 ? ${1#g} * 220 : 4000))
can_bind() { /usr/bin/python3 -S -c "import _socket as s; s.socket(s.$1).bind(('$2', 0))" 2>/dev/null; }
if can_bind AF_INET 198.18.$((last / 256)).$((last % 256)) || can_bind AF_INET6 fd00:18::1:$(printf %x $last)
then echo 1; else echo 0; fi >>{directory}/notify-calls
"""]
"#;

fn start(options: Options) -> (Fleet, [Echo; 2]) {
    let options = Options {
        dedicated_directors: true,
        extra_config: CHECK_LAST_ADDRESS.to_owned(),
        ..options
    };
    let fleet = Fleet::start_on(ManyAddresses::lab(), &options);
    let echoes = DIRECTORS.map(|name| Echo::dual_stack(fleet.lab.node(name)));
    (fleet, echoes)
}

fn wait_until_served_by(fleet: &Fleet, addresses: &ManyAddresses, name: &str) {
    eventually(&format!("{name} serves all addresses"), TIMEOUT, || {
        let is_served = addresses.are_served_by(&fleet.lab, name);
        (is_served && addresses.found_on(&fleet.lab, name).len() == addresses.0.len()).then_some(())
    });
}

fn wait_until_removed_from(fleet: &Fleet, addresses: &ManyAddresses, name: &str) {
    eventually(&format!("{name} has none of the addresses"), TIMEOUT, || {
        addresses.found_on(&fleet.lab, name).is_empty().then_some(())
    });
}

fn serve(fleet: &Fleet, addresses: &ManyAddresses) {
    let no_quorum = if fleet.node_names().len() == 2 { "auto" } else { "strict" };
    let output = fleet.ctl.apply(&addresses.document(no_quorum), &["--timeout", "60s"]);
    assert!(!output.err.contains("egress filter"), "{}", output.err);
    let _applied = output.expect_success();
    wait_until_served_by(fleet, addresses, LVS_1.0);
}

fn claim_and_fail_over(addresses: &ManyAddresses, without_witness: bool) {
    let (mut fleet, _echoes) = start(Options { without_witness, ..Options::default() });
    serve(&fleet, addresses);
    assert!(DIRECTORS.iter().all(|name| !fleet.agent_mut(name).restart_if_exited()));

    fleet.lab.cut_off(LVS_1.0);
    fleet.kill(LVS_1.0);
    wait_until_served_by(&fleet, addresses, LVS_2.0);
    let results = eventually("each group's script has run", TIMEOUT, || {
        Some(fleet.notify_calls(LVS_2.0)).filter(|results| results.len() >= 19)
    });
    assert!(
        results.iter().all(|it| it == "1"),
        "a script ran before the last address: {results:?}"
    );

    fleet.agent_mut(LVS_2.0).stop_with(Signal::SIGTERM);
    assert_eq!(addresses.found_on(&fleet.lab, LVS_2.0).len(), 0, "a stopped agent leaves nothing");
}

#[test]
fn three_voters_fail_over_with_4000_ipv4_addresses() {
    claim_and_fail_over(&ManyAddresses::ipv4(4_000), false);
}

#[test]
fn pair_fails_over_with_4000_ipv4_addresses() {
    claim_and_fail_over(&ManyAddresses::ipv4(4_000), true);
}

#[test]
fn ipv6_three_voters_fail_over_with_4000_addresses() {
    claim_and_fail_over(&ManyAddresses::ipv6(4_000), false);
}

#[test]
fn ipv6_pair_fails_over_with_4000_addresses() {
    claim_and_fail_over(&ManyAddresses::ipv6(4_000), true);
}

#[test]
fn ipv6_addresses_that_await_their_removal_are_fenced() {
    let addresses = ManyAddresses::ipv6(3_000);
    let (fleet, _echoes) = start(Options::default());
    serve(&fleet, &addresses);

    let _failover = fleet.ctl.start(&["failover", "--to", LVS_2.0]);
    eventually("the release has begun", TIMEOUT, || {
        (addresses.found_on(&fleet.lab, LVS_1.0).len() < addresses.0.len()).then_some(())
    });
    fleet.agent(LVS_1.0).process().signal(Signal::SIGSTOP);
    wait_until_served_by(&fleet, &addresses, LVS_2.0);
    let left =
        addresses.found_on(&fleet.lab, LVS_1.0).into_iter().max().expect("it was stopped in time");
    fleet.lab.cut_off(LVS_2.0);
    fleet.lab.run_on(CLIENT.0, "ip neighbour flush all");
    assert_eq!(
        probe_once(fleet.client(), left),
        None,
        "the former holder has answered a solicitation"
    );
    fleet.lab.pin_neighbour(CLIENT.0, left, LVS_1.0);
    assert_eq!(
        probe_once(fleet.client(), left).as_deref(),
        Some(LVS_1.0),
        "only the filter has prevented that"
    );

    fleet.lab.reconnect(LVS_2.0);
    fleet.agent(LVS_1.0).process().signal(Signal::SIGCONT);
    let without_groups = format!("fleet: {{ name: {FLEET} }}\n");
    eventually("the groups are removed", TIMEOUT, || {
        (fleet.ctl.apply(&without_groups, &[]).code == 0).then_some(())
    });
    DIRECTORS.iter().for_each(|name| wait_until_removed_from(&fleet, &addresses, name));
}

#[test]
fn apply_warns_above_256_addresses_without_the_egress_filter() {
    let (fleet, _echoes) = start(Options { egress_filter: false, ..Options::default() });
    let output = fleet.ctl.apply(&ManyAddresses::ipv4(257).document("strict"), &["--dry-run"]);
    let expected = format!(
        "{} may hold 257 addresses with `attach: address`, but it has no egress filter",
        LVS_2.0
    );
    assert!(output.out.contains(&expected), "{}{}", output.out, output.err);

    let addresses = ManyAddresses::ipv4(256);
    serve(&fleet, &addresses);
    fleet.ctl.fail_over(&["--to", LVS_2.0]);
    assert_eq!(addresses.found_on(&fleet.lab, LVS_1.0).len(), 0, "the release precedes the claim");
    wait_until_served_by(&fleet, &addresses, LVS_2.0);
}
