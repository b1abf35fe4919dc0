//! A VIP without services, with tracking and notify scripts.

mod exclusion;
mod failback;
mod guide;
mod lost_half;
mod on_call;
mod provider;
mod repairs;
mod scripts;
mod standby_differences;
mod takeover;

use std::process::Command;

use lvsmesh_tests::cluster::{Cluster, DIRECTORS};
use lvsmesh_tests::document::{LVS_1, LVS_2};
use lvsmesh_tests::process::{Process, binary_path};

use crate::releases::readme::markdown::{fenced_blocks, section};

const A: &str = LVS_1.0;
const B: &str = LVS_2.0;

/// Returns the code blocks of a section of the guide.
fn guide_code_blocks(heading: &str, language: &str) -> Vec<String> {
    let text = section(include_str!("../../docs/guides/floating-ip.md"), heading);
    fenced_blocks(text.expect("the guide has the section"), Some(language))
}

/// Returns the guide's commands that install and create a pair, for machines without HAProxy.
pub(crate) fn untracked_pair_commands() -> Vec<String> {
    guide_code_blocks("## Set up", "sh")
        .iter()
        .map(|it| it.replace(" --track-process haproxy", ""))
        .collect()
}

/// Appends `text` to both directors' `agent.toml` and reloads them. `DIR` in `text` is replaced by the director's
/// directory. Returns the script runners.
fn append_config_and_reload(cluster: &Cluster, text: &str) -> [Process; 2] {
    DIRECTORS.map(|name| {
        let agent = &cluster.agents[name];
        agent.append_config(&text.replace("DIR", &cluster.lab.directory(name).to_string_lossy()));
        let runner = start_script_runner(cluster, name);
        agent.run_subcommand_ok(&["reload"]);
        runner
    })
}

fn start_script_runner(cluster: &Cluster, name: &str) -> Process {
    let (mut command, log) =
        (Command::new(binary_path("lvs-agent")), cluster.lab.directory(name).join("runner.log"));
    command.args(["scripts", "--config"]).arg(cluster.agents[name].config_path());
    Process::start(&cluster.lab.node(name).namespace, "runner", &mut command, &log)
        .expect("it is built")
}
