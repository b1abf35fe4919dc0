//! Runs a generated configuration under keepalived, and then imported under lvsmesh on the same machines. Finds the
//! differences in behaviour that the import's report does not name.
//!
//! The machines are plain namespaces without IPVS, so only a virtual MAC leads to `attach: responder`.

mod configuration;
mod explanations;
mod frames;
mod generator;
mod kernel;
mod network;
mod observation;

use std::time::Duration;

use nix::sys::signal::Signal;

use crate::ctl::{CtlOutput, Lvsctl};
use crate::document::{CLIENT, FLEET};
use crate::fleet::{Fleet, Options};
use crate::lab::Lab;
use crate::peers::Keepalived;
use crate::random::Random;
use crate::timing::{log_line, poll_until};
use configuration::{Configuration, Instance};
use network::{DIRECTORS, FAILING_LINK};
use observation::Observation;

pub use generator::INSTANCES_PER_RUN;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The events of a run. The directors are observed after each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Start,
    /// The first director loses the carrier of [`FAILING_LINK`].
    LinkFailure,
    /// The daemon stops on the director with this index.
    Stop(usize),
}

impl Step {
    const ALL: [Self; 4] = [Self::Start, Self::LinkFailure, Self::Stop(0), Self::Stop(1)];

    /// Returns the director that is the master of `instance` once keepalived has settled.
    const fn master(self, instance: &Instance) -> Option<usize> {
        match self {
            Self::LinkFailure if instance.follows_failing_link => Some(1),
            Self::Start | Self::LinkFailure => Some(instance.preferred_director),
            Self::Stop(0) => Some(1),
            Self::Stop(_) => None,
        }
    }
}

/// Runs the configuration of `seed` under both programs.
///
/// # Errors
///
/// With the differences that the report does not name, the first director's file and the report.
pub fn compare_with_keepalived(seed: u64) -> Result<(), String> {
    let configuration = generator::generate(&mut Random::new(seed));
    let lab = network::build(&configuration.gateways);
    let import = import(&lab, &configuration);
    let expected = run_keepalived(&lab, &configuration);
    set_failing_link(&lab, "up");
    run_fleet(lab, &configuration, &import, &expected).map_err(|differences| {
        let remarks = import.err.lines().filter(|line| line.starts_with("note: "));
        let remarks = Vec::from_iter(remarks).join("\n");
        format!("seed {seed}, {differences}\n\n{}\n{remarks}", configuration.file(0))
    })
}

fn set_failing_link(lab: &Lab, state: &str) {
    lab.run_on_switch(&format!("ip link set {}-{} {state}", FAILING_LINK.name, DIRECTORS[0].0));
}

/// Imports both directors' files into the directory `imported` of the lab.
fn import(lab: &Lab, configuration: &Configuration) -> CtlOutput {
    let ctl = Lvsctl {
        namespace: lab.node(CLIENT.0).namespace.clone(),
        endpoints: Vec::new(),
        identity: None,
        directory: lab.directory(CLIENT.0),
        otlp_endpoint: None,
        release_directory: None,
    };
    let [first, second] = [0, 1].map(|director: usize| {
        let name = DIRECTORS[director].0;
        let file = lab.root_directory().join(format!("{name}.conf"));
        std::fs::write(&file, configuration.file(director)).expect("the directory is writable");
        format!("--node={name}={}", file.display())
    });
    let out = format!("--out={}", lab.directory("imported").display());
    let import = ctl.run(&["import", "keepalived", "--fleet", FLEET, &out, &first, &second]);
    assert!(matches!(import.code, 0 | 3) && !import.err.contains("not imported"), "{}", import.err);
    import
}

/// Returns the observation after each step.
fn run_keepalived(lab: &Lab, configuration: &Configuration) -> Vec<Observation> {
    let mut daemons = [0, 1].map(|director: usize| {
        let node = lab.node(DIRECTORS[director].0);
        Some(Keepalived::start_with_config(lab, node, &configuration.file(director)))
    });
    let mut observations = Vec::new();
    for step in Step::ALL {
        match step {
            Step::Start => {}
            Step::LinkFailure => set_failing_link(lab, "down"),
            Step::Stop(director) => _ = daemons[director].take().map(Keepalived::stop),
        }
        let is_settled = |instance: &Instance| {
            daemons.iter().enumerate().all(|(director, daemon)| {
                let state =
                    daemon.as_ref().and_then(|it| it.state_history_of(&instance.name()).pop());
                (state.as_deref() == Some("MASTER")) == (step.master(instance) == Some(director))
            })
        };
        let mut last = None;
        let stable = poll_until(TIMEOUT, || {
            configuration.instances.iter().all(is_settled).then_some(())?;
            let observation = Observation::take(lab, configuration);
            last.replace(observation.clone()).filter(|previous| *previous == observation)
        });
        observations.push(stable.unwrap_or_else(|| {
            let unsettled = configuration.instances.iter().filter(|it| !is_settled(it));
            let names = Vec::from_iter(unsettled.map(Instance::name));
            panic!(
                "keepalived does not settle after {step:?}: {names:?}\n{}",
                configuration.file(0)
            )
        }));
    }
    observations
}

fn start_imported_fleet(lab: Lab) -> Fleet {
    let imported = lab.directory("imported");
    let read = |file: String| std::fs::read_to_string(imported.join(file)).expect("it is imported");
    let options =
        Options { dedicated_directors: true, without_witness: true, ..Options::default() };
    let fleet = Fleet::start_on(lab, &options);
    for (name, _) in DIRECTORS {
        // The lab has its own values for the keys above the first table.
        if let Some((_, tables)) = read(format!("{name}/agent.toml")).split_once("\n[") {
            fleet.agent(name).append_config(&format!("[{tables}"));
            fleet.agent(name).run_subcommand_ok(&["reload"]);
        }
    }
    let _applied = fleet.ctl.apply(&read(format!("{FLEET}.yaml")), &[]).expect_success();
    fleet
}

/// Replays the steps. After each, two observations in a row must have only differences that the report names.
fn run_fleet(
    lab: Lab,
    configuration: &Configuration,
    import: &CtlOutput,
    expected: &[Observation],
) -> Result<(), String> {
    let mut fleet = start_imported_fleet(lab);
    for (step, expected) in Step::ALL.into_iter().zip(expected) {
        match step {
            Step::Start => {}
            Step::LinkFailure => set_failing_link(&fleet.lab, "down"),
            Step::Stop(director) => {
                fleet.agent_mut(DIRECTORS[director].0).stop_with(Signal::SIGTERM);
            }
        }
        let mut unnamed = Vec::new();
        let mut matches_in_a_row = 0;
        let agreed = poll_until(TIMEOUT, || {
            let mut differences =
                expected.differences(&Observation::take(&fleet.lab, configuration));
            let count = differences.len();
            differences.retain(|it| !explanations::is_named(it, configuration, import));
            matches_in_a_row = if differences.is_empty() { matches_in_a_row + 1 } else { 0 };
            if !differences.is_empty() {
                unnamed = differences;
            }
            (matches_in_a_row == 2).then_some(count)
        });
        let Some(named) = agreed else {
            let lines = Vec::from_iter(unnamed.iter().map(ToString::to_string)).join("\n");
            let warnings = fleet.ctl.status().unwrap_or_default().all_warnings();
            return Err(format!("after {step:?}:\n{lines}\n\n{warnings}"));
        };
        log_line(&format!("{step:?}: {} facts, {named} named differences", expected.fact_count()));
    }
    Ok(())
}
