//! What `lvs-agent init` prints: the address that it has picked, and the commands with which other machines join.

use lvsmesh_core::model::Role;

use super::address_checks::alternative_addresses;
use super::error::DEFAULT_GRPC_PORT;
use super::initial_ca::Invitation;
use super::machine_config::{Machine, MachineOptions};

/// Returns the text that follows a successful `init`.
#[must_use]
pub fn instructions_after_init(
    machine: &Machine,
    options: &MachineOptions,
    invitations: &[Invitation],
) -> String {
    let mut text = String::new();
    if options.address.is_none() && machine.lacked_address() {
        text += &address_note(machine);
    }
    if !invitations.is_empty() {
        text += &join_commands(machine, invitations);
    }
    text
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

fn join_commands(machine: &Machine, invitations: &[Invitation]) -> String {
    let address = machine.config.advertise.grpc;
    let address = if address.port() == DEFAULT_GRPC_PORT {
        address.ip().to_string()
    } else {
        address.to_string()
    };
    let mut text = "Once the agent runs here, other machines join with:\n".to_owned();
    for Invitation { role, ticket } in invitations {
        let role_name = match role {
            Role::Director => "a director",
            Role::RealServer => "a real server",
        };
        text += &format!("\n# {role_name}\nlvs-agent join {address} --token {ticket}\n");
    }
    text + "\nEach token is valid for one day and ten machines; `lvsctl token create` creates more.\n"
}
