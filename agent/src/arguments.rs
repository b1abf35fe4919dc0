//! The command line of `lvs-agent`.
//!
//! Here and not in the program, so that its manual and its completion can be made of it.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::config;
use crate::setup::machine_config::MachineOptions;

/// The agent of an lvsmesh fleet: one runs on every director and realserver.
#[derive(Debug, Parser)]
#[command(name = "lvs-agent", version = lvsmesh_proto::version::BUILD, arg_required_else_help = true)]
pub struct Arguments {
    /// Print a commented agent.toml with every key and its default.
    #[arg(long)]
    pub print_default_config: bool,
    #[command(subcommand)]
    pub command: Option<Command>,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a fleet with this machine as its first node, and exit.
    Init {
        /// The fleet's name: 1 to 63 characters of [a-z0-9-].
        #[arg(long, value_name = "NAME")]
        fleet: String,
        #[command(flatten)]
        machine: MachineOptions,
        #[command(flatten)]
        common: Common,
    },
    /// Join the fleet of the agent at an address, and exit.
    Join {
        /// HOST or HOST:PORT of any agent of the fleet.
        address: String,
        /// What `lvs-agent init` or `lvsctl token create` has printed; not for a fleet whose
        /// certificates come from files.
        #[arg(long, value_name = "TOKEN")]
        token: Option<String>,
        /// This machine is a node already: join again under a new id, with the roles and addresses
        /// that agent.toml has now. Its agent must be stopped. The kernel is not changed.
        #[arg(long)]
        replace: bool,
        #[command(flatten)]
        machine: MachineOptions,
        #[command(flatten)]
        common: Common,
    },
    /// Run the agent until SIGTERM.
    Run {
        #[command(flatten)]
        common: Common,
    },
    /// Start the scripts of agent.toml when the agent asks; `lvs-scripts.service` runs this. Exits at once if there are none.
    Scripts {
        /// The configuration.
        #[arg(long, value_name = "FILE", default_value = config::PATH)]
        config: PathBuf,
    },
    /// Exit with 1 if this machine is in no fleet; the unit asks before it starts the agent.
    #[command(hide = true)]
    InFleet {
        #[command(flatten)]
        common: Common,
    },
    /// Take everything that lvsmesh put into this machine's kernel out again, forget the fleet, and exit. To be run after `lvsctl node remove`.
    Leave {
        #[command(flatten)]
        common: Common,
    },
    /// Take everything that lvsmesh put into this machine's kernel out again, and exit. The machine stays in its fleet, and serves again once its agent runs.
    Withdraw {
        #[command(flatten)]
        common: Common,
    },
    /// Examine this machine and print what is wrong with it as JSON; for `lvsctl doctor --local`.
    #[command(hide = true)]
    Doctor {
        #[command(flatten)]
        machine: MachineOptions,
        /// The configuration.
        #[arg(long, value_name = "FILE", default_value = config::PATH)]
        config: PathBuf,
    },
    /// Look at, or go on from, the disk of a node whose fleet has lost its majority; its agent must not run. See docs/disasters.md.
    #[command(subcommand)]
    Recover(Recover),
    /// Clean up after an agent that died; started by the agent itself.
    #[command(hide = true)]
    Guard {
        /// `run_dir` of the agent.
        run_dir: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub enum Recover {
    /// Show what this node's disk has: the survivor with the newest log has the most.
    Inspect {
        #[command(flatten)]
        common: Common,
    },
    /// Make this node the only one of its fleet, in a new epoch. All other nodes must be wiped and join again. Nothing takes this back.
    ForceNewFleet {
        /// The fleet's name, to show that it is meant.
        #[arg(long, value_name = "NAME")]
        fleet: String,
        /// This node's name, to show that it is meant.
        #[arg(long, value_name = "NODE")]
        survivor: String,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Debug, Args)]
pub struct Common {
    /// The configuration.
    #[arg(long, value_name = "FILE", default_value = config::PATH)]
    pub config: PathBuf,
    /// Run without certificates: anybody who reaches the port rules the fleet.
    #[arg(long)]
    pub insecure: bool,
}
