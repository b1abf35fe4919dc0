//! Measures a fleet with many VIP groups on one interface: the idle CPU time of its directors, and how it settles after
//! a planned failover. Needs root.
//!
//! ```text
//! target/debug/many_groups                                  # 250 groups, with three voters and with a pair
//! target/debug/many_groups --rounds 2 --seconds 10 three    # a short run
//! target/debug/many_groups --witness                        # an idle witness, with and without `preference`
//! target/debug/many_groups --growth --groups 200            # what the groups add at rest, beside keepalived
//! ```
//!
//! The fleet has default timing, and each group has one address with `attach: address`. If `LVSMESH_BASELINE` names the
//! directory of another `lvs-agent`, that one is measured next, because an overloaded fleet would disturb the other.
//!
//! *Elections* is the rise of the Raft term from `lvsctl failover` to the end of the round. *Leases lost* counts those
//! that expired. A client sends 200 datagrams a second to the last group.
//!
//! With `--growth`, all fleets and keepalived pairs run at once, with one group and with many, and advertise each group
//! once a second.
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use lvsmesh_core::lease::Loss;
use lvsmesh_tests::cpu_usage::CpuMeter;
use lvsmesh_tests::document::{
    CLIENT, GROUP_NETWORK, LVS_1, LVS_2, RS_1, group_address, many_groups,
};
use lvsmesh_tests::fleet::{Fleet, Options as FleetOptions, reference_lab};
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::probe::{Echo, Prober};
use lvsmesh_tests::process::compared_releases;
use lvsmesh_tests::{Lab, eventually, timing};

const DIRECTORS: [&str; 2] = [LVS_1.0, LVS_2.0];
/// Longer than the announcements after a claim.
const SETTLING_TIME: Duration = Duration::from_secs(7);

#[derive(Parser)]
struct Options {
    /// Number of VIP groups.
    #[arg(long, default_value_t = 250, value_parser = clap::value_parser!(u8).range(1..=254))]
    groups: u8,
    /// Failovers to measure.
    #[arg(long, default_value_t = 5)]
    rounds: u32,
    /// How long to observe the idle fleet, and the fleet after each failover.
    #[arg(long, default_value_t = 15)]
    seconds: u64,
    /// Only compare the idle CPU time of a witness with and without a `preference` in each group.
    #[arg(long)]
    witness: bool,
    /// Only compare what going from one group to many adds to the idle CPU time of lvsmesh and of keepalived.
    #[arg(long, conflicts_with = "witness")]
    growth: bool,
    /// Measure only this kind of fleet.
    only: Option<Voters>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Voters {
    /// Two directors and a witness, with `no_quorum: strict`.
    Three,
    /// Two directors, with `no_quorum: auto`.
    Pair,
}

/// Starts a fleet whose directors have a default gateway, and applies the groups.
fn start_fleet(voters: Voters, groups: u8, release_directory: Option<PathBuf>) -> Fleet {
    let lab = reference_lab();
    for name in DIRECTORS {
        lab.run_on(name, &format!("ip route add default via {}", RS_1.1));
    }
    lab.run_on(CLIENT.0, &format!("ip route add {GROUP_NETWORK} dev eth0"));
    let options = FleetOptions {
        timing_profile: "default".to_owned(),
        dedicated_directors: true,
        without_witness: voters == Voters::Pair,
        release_directory,
        ..FleetOptions::default()
    };
    let fleet = Fleet::start_on(lab, &options);
    let policy = if voters == Voters::Pair { "auto" } else { "strict" };
    let document = many_groups(groups, &["address"], policy);
    eventually("the document is applied", Duration::from_secs(60), || {
        (fleet.ctl.apply(&document, &[]).code == 0).then_some(())
    });
    fleet
}

/// Returns the director that holds every group under a lease, or `None` if the fleet does not settle.
fn wait_for_holder(fleet: &Fleet) -> Option<String> {
    timing::poll_until(Duration::from_secs(10), || {
        let vips = fleet.ctl.status()?.vips;
        let holder = &vips.first().filter(|vip| !vip.holder.is_empty())?.holder;
        let holds_all = vips.iter().all(|vip| vip.holder == *holder && vip.authority == "lease");
        holds_all.then(|| holder.clone())
    })
}

/// Returns the highest Raft term and the number of expired leases. First restarts agents that their guards have killed.
fn read_counters(fleet: &mut Fleet) -> (f64, usize) {
    let (mut highest_term, mut expired_leases) = (0.0_f64, 0);
    for name in DIRECTORS {
        if fleet.agent_mut(name).restart_if_exited() {
            println!("the agent of {name} had exited, and was restarted");
        }
        let metrics = fleet.metrics(name);
        let term = metrics.lines().find_map(|line| line.strip_prefix("lvsmesh_raft_term "));
        let term: f64 = term.and_then(|term| term.parse().ok()).expect("every agent has a term");
        highest_term = highest_term.max(term);
        expired_leases += fleet.agent(name).read_log().matches(&Loss::Expired.to_string()).count();
    }
    (highest_term, expired_leases)
}

/// Prints the rows of one fleet. Returns the idle holder's share of a core, in percent.
fn measure(label: &str, mut fleet: Fleet, options: &Options) -> f64 {
    let period = Duration::from_secs(options.seconds);
    let _echoes = DIRECTORS.map(|name| Echo::start(fleet.lab.node(name)));
    std::thread::sleep(SETTLING_TIME);
    let mut directors = DIRECTORS;
    if wait_for_holder(&fleet).is_some_and(|holder| holder == LVS_2.0) {
        directors.reverse();
    }
    let before = read_counters(&mut fleet);
    let meters = directors.map(|name| CpuMeter::start(&fleet.lab.node(name).namespace));
    std::thread::sleep(period);
    let [holder, standby] = meters.map(|meter| meter.read().0.percent_of_a_core);
    let print_row = |step: &str, before: (f64, usize), after: (f64, usize), result: &str| {
        let (elections, leases_lost) = (after.0 - before.0, after.1 - before.1);
        println!("| {label} | {step} | {elections} | {leases_lost} | {result} |");
    };
    let cpu = format!("holder {holder:.1} % of a core, standby {standby:.1} %");
    print_row("idle", before, read_counters(&mut fleet), &cpu);

    for round in 1..=options.rounds {
        let remark = if wait_for_holder(&fleet).is_some() { "" } else { "; it had not settled" };
        let before = read_counters(&mut fleet);
        let address = group_address(options.groups);
        let prober = Prober::start_with_interval(Duration::from_millis(5), fleet.client(), address);
        let code = fleet.ctl.run(&["failover"]).code;
        std::thread::sleep(period);
        let (sent, lost) = prober.finish();
        let result = format!("exit code {code}, {lost} of {sent} datagrams lost{remark}");
        print_row(&format!("failover {round}"), before, read_counters(&mut fleet), &result);
    }
    holder
}

fn measure_witness(label: &str, fleet: &Fleet, options: &Options) {
    let plain = many_groups(options.groups, &["address"], "strict");
    let keys = format!("preference: [{}], interface:", DIRECTORS.join(", "));
    let [without, with] = [plain.clone(), plain.replace("interface:", &keys)].map(|document| {
        let _applied = fleet.ctl.apply(&document, &[]).expect_success();
        std::thread::sleep(SETTLING_TIME);
        let meter = CpuMeter::start(&fleet.lab.node(RS_1.0).namespace);
        std::thread::sleep(Duration::from_secs(options.seconds));
        meter.read().0.percent_of_a_core
    });
    println!(
        "{label}: {with:.1} % of a core with `preference`, {without:.1} % without: {:.2} times",
        with / without
    );
}

/// Starts a pair with the groups of [`many_groups`], whose first director is master.
fn start_keepalived(groups: u8) -> ([Keepalived; 2], Lab) {
    let lab = Lab::new(&[LVS_1, LVS_2]);
    let pair = [(LVS_1.0, 150), (LVS_2.0, 100)].map(|(name, priority)| {
        let instance = |vrid: u8| Instance {
            name: format!("g{vrid}").leak(),
            vrid,
            priority,
            ..Instance::backup(3, "1", &[group_address(vrid).into()])
        };
        Keepalived::start(&lab, lab.node(name), &Vec::from_iter((1..=groups).map(instance)))
    });
    eventually("keepalived is master of its last group", Duration::from_secs(40), || {
        pair[0].state_history_of(&format!("g{groups}")).pop().filter(|state| state == "MASTER")
    });
    (pair, lab)
}

fn measure_growth(voters: Voters, options: &Options) {
    let sizes = [1, options.groups];
    let keepalived = sizes.map(start_keepalived);
    let fleets = Vec::from_iter(compared_releases().into_iter().map(|(label, directory)| {
        (label, sizes.map(|groups| start_fleet(voters, groups, directory.clone())))
    }));
    std::thread::sleep(SETTLING_TIME);

    let start_meters = |lab: &Lab, directors: [&str; 2]| {
        directors.map(|name| CpuMeter::start(&lab.node(name).namespace))
    };
    let all_fleets = || fleets.iter().flat_map(|(_, both)| both);
    let find_holder = |fleet: &Fleet| wait_for_holder(fleet).expect("an idle fleet settles");
    let holders = Vec::from_iter(all_fleets().map(find_holder));
    let mut meters = Vec::from_iter(keepalived.iter().map(|(_, lab)| start_meters(lab, DIRECTORS)));
    for (fleet, holder) in all_fleets().zip(&holders) {
        let directors = if holder == LVS_1.0 { DIRECTORS } else { [LVS_2.0, LVS_1.0] };
        meters.push(start_meters(&fleet.lab, directors));
    }
    std::thread::sleep(Duration::from_secs(options.seconds));
    let readings = Vec::from_iter(meters.iter().map(|pair| pair.each_ref().map(CpuMeter::read)));

    println!(
        "| program | role | one group | all groups | added | added / keepalived's | by thread |"
    );
    println!("|---|---|---|---|---|---|---|");
    let labels = ["keepalived"].into_iter().chain(fleets.iter().map(|(label, _)| *label));
    for (program, label) in labels.enumerate() {
        for (index, role) in ["holder", "standby"].into_iter().enumerate() {
            let of = |program: usize| [0, 1].map(|size| &readings[2 * program + size][index]);
            let [[one, all], reference] =
                [program, 0].map(|it| of(it).map(|(total, _)| total.percent_of_a_core));
            let (added, [(_, small), (_, large)]) = (all - one, of(program));
            let by_thread = large.iter().filter_map(|(name, usage)| {
                let before = small.get(name).map_or(0.0, |it| it.percent_of_a_core);
                let added = usage.percent_of_a_core - before;
                (added >= 0.02).then(|| format!("{name} {added:.2}"))
            });
            println!(
                "| {label} | {role} | {one:.2} % | {all:.2} % | {added:.2} % | {:.1} | {} |",
                added / (reference[1] - reference[0]),
                Vec::from_iter(by_thread).join(", ")
            );
        }
    }
    if all_fleets().map(find_holder).ne(holders) {
        println!("A fleet had an election meanwhile, so its holder and standby have swapped.");
    }
}

fn main() {
    let options = Options::parse();
    timing::enable_realtime_probes();
    if options.witness {
        for (label, directory) in compared_releases() {
            measure_witness(
                label,
                &start_fleet(Voters::Three, options.groups, directory),
                &options,
            );
        }
        return;
    }
    for voters in [Voters::Three, Voters::Pair] {
        if options.only.is_some_and(|only| only != voters) {
            continue;
        }
        println!("\n{voters:?}, {} groups\n", options.groups);
        if options.growth {
            measure_growth(voters, &options);
            continue;
        }
        println!("| release | step | elections | leases lost | result |\n|---|---|---|---|---|");
        let mut idle_percent = Vec::new();
        for (label, directory) in compared_releases() {
            let fleet = start_fleet(voters, options.groups, directory);
            idle_percent.push(measure(label, fleet, &options));
        }
        if let [this_build, baseline] = idle_percent[..] {
            println!(
                "\nCPU time of the idle holder, lvsmesh / baseline: {:.2}",
                this_build / baseline
            );
        }
    }
}
