//! What `lvs-agent init` prints: the address and timing that it has picked, and the commands with which other machines join.

use lvsmesh_core::lease::Profile;
use lvsmesh_core::model::Role;

use super::address_checks::alternative_addresses;
use super::bootstrap::Started;
use super::config_edits::SharedOptions;
use super::initial_ca::Invitation;
use super::machine_config::{Machine, MachineOptions};
use crate::config::DEFAULT_GRPC_PORT;

const PAIR_RISK: &str = "As a pair, either machine serves alone, so both hold the VIPs if the network between them splits.";

/// Returns the text that follows a successful `init`.
#[must_use]
pub fn instructions_after_init(
    machine: &Machine,
    options: &MachineOptions,
    shared: &SharedOptions,
    started: &Started,
) -> String {
    let Started { invitations, chosen_profile, .. } = started;
    let mut text = chosen_profile.map_or_default(timing_note);
    if options.address.is_none() && machine.lacked_address() {
        text += &address_note(machine);
    }
    if machine.starts_pair {
        text += &format!("{PAIR_RISK}\n\n");
    }
    if !invitations.is_empty() {
        text += &join_commands(machine, shared, invitations);
    }
    text
}

fn timing_note(profile: Profile) -> String {
    format!(
        "This is a virtual machine, so the fleet uses the timing profile `{}`, which tolerates short pauses.\n\
         For faster failovers, set `profile = \"default\"` under an uncommented `[beat]` in each agent.toml,\n\
         and restart the agents.\n\n",
        profile.name()
    )
}

fn address_note(machine: &Machine) -> String {
    let alternatives = alternative_addresses(&machine.config);
    if alternatives.is_empty() {
        return String::new();
    }
    format!(
        "This node's address is {}. The machine also has {}.\n\
         To use another one, run `systemctl stop lvs-agent && lvs-agent leave`, and repeat `init` with `--address`.\n\n",
        machine.config.advertise.grpc.ip(),
        alternatives.join(", ")
    )
}

fn join_commands(machine: &Machine, shared: &SharedOptions, invitations: &[Invitation]) -> String {
    let address = machine.config.advertise.grpc;
    let address = if address.port() == DEFAULT_GRPC_PORT {
        address.ip().to_string()
    } else {
        address.to_string()
    };
    let mut text = match shared.start {
        true => "Other machines join with:\n".to_owned(),
        false => "Once the agent runs here, other machines join with:\n".to_owned(),
    };
    for Invitation { role, ticket } in invitations {
        let role_name = match role {
            Role::Director => "a director",
            Role::RealServer => "a real server",
        };
        let options = shared_arguments(shared, *role);
        text += &format!("\n# {role_name}\nlvs-agent join {address} --token {ticket}{options}\n");
    }
    text + "\nThe directors' token is valid for two hours and the other for one day, each for ten machines.\n\
            `lvsctl token create` creates more.\n"
}

/// Returns the options for a machine of `role` as shell words, each after a space.
fn shared_arguments(shared: &SharedOptions, role: Role) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    let track = |name: &String| match name.chars().all(is_plain) && !name.starts_with('-') {
        true => format!(" --track-process {name}"),
        false => format!(" --track-process='{}'", name.replace('\'', r"'\''")),
    };
    let tracked = shared.track_process.iter().filter(|_| role == Role::Director).map(track);
    tracked.chain(shared.start.then(|| " --start".to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_command_carries_the_shared_options_as_shell_words() {
        let names = ["haproxy", "it's; $HOME"];
        let shared = SharedOptions {
            track_process: names.map(str::to_owned).into(),
            profile: Some("wan".into()),
            start: true,
        };
        let script = format!("printf '%s|'{}", shared_arguments(&shared, Role::Director));
        let words = std::process::Command::new("sh").args(["-c", &script]).output().unwrap().stdout;
        assert_eq!(
            String::from_utf8_lossy(&words),
            "--track-process|haproxy|--track-process=it's; $HOME|--start|"
        );
        assert_eq!(shared_arguments(&shared, Role::RealServer), " --start");
    }
}
