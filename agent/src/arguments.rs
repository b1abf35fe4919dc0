//! The command line of `lvs-agent`.
//!
//! Defined in the library, so that the man page and shell completions can be generated from it.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::config;
use crate::setup::SharedOptions;
use crate::setup::machine_config::MachineOptions;

/// The lvsmesh agent, which runs on every director and real server.
#[derive(Debug, Parser)]
#[command(name = "lvs-agent", version = lvsmesh_proto::version::build(), arg_required_else_help = true)]
pub struct Arguments {
    /// Print a commented agent.toml with every key and its default.
    #[arg(long)]
    pub print_default_config: bool,
    #[command(subcommand)]
    pub command: Option<Command>,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a fleet with this machine as its first node.
    Init {
        /// The fleet's name: 1 to 63 characters of [a-z0-9-].
        #[arg(long, value_name = "NAME")]
        fleet: String,
        /// Set `no_quorum: auto`. Unlike the default, it lets either of two directors serve alone even after a real
        /// server has joined as a third voter. If the network between them splits, both hold the VIPs.
        #[arg(long)]
        pair: bool,
        #[command(flatten)]
        machine: MachineOptions,
        #[command(flatten)]
        shared: SharedOptions,
        #[command(flatten)]
        common: Common,
    },
    /// Join an existing fleet.
    Join {
        /// HOST or HOST:PORT of any agent in the fleet.
        address: String,
        /// A join token from `lvs-agent init` or `lvsctl token create`. Not used with an external CA.
        #[arg(long, value_name = "TOKEN")]
        token: Option<String>,
        /// Read the token from this file, so that it is not in the process list.
        #[arg(long, value_name = "FILE", conflicts_with = "token")]
        token_file: Option<PathBuf>,
        /// Rejoin under a new node ID, with the roles and addresses now in agent.toml. The agent must be
        /// stopped. The kernel state is not changed. On a new machine, replace the stopped node of the same name,
        /// and take its roles unless --roles or agent.toml gives others.
        #[arg(long)]
        replace: bool,
        /// Join as a director that tracks nothing, although other directors have tracked items.
        #[arg(short, long)]
        yes: bool,
        #[command(flatten)]
        machine: MachineOptions,
        #[command(flatten)]
        shared: SharedOptions,
        #[command(flatten)]
        common: Common,
    },
    /// Run the agent until SIGTERM. If agent.toml has a `join` section, first join a fleet if necessary.
    Run {
        #[command(flatten)]
        common: Common,
    },
    /// Run the scripts of agent.toml on behalf of the agent. Started by `lvs-scripts.service`; exits at once if there are none.
    Scripts {
        /// The configuration file.
        #[arg(long, value_name = "FILE", default_value = config::PATH)]
        config: PathBuf,
    },
    /// Validate agent.toml and its scripts, and exit with 1 if there are errors.
    CheckConfig {
        /// The configuration file.
        #[arg(long, value_name = "FILE", default_value = config::PATH)]
        config: PathBuf,
        /// Also exit with 1 if a change from this older file needs a restart instead of a reload.
        #[arg(long, value_name = "FILE")]
        reload_from: Option<PathBuf>,
    },
    /// Make the running agent apply agent.toml, and exit with 1 if it cannot. Used by `systemctl reload`.
    Reload {
        /// The configuration file.
        #[arg(long, value_name = "FILE", default_value = config::PATH)]
        config: PathBuf,
    },
    /// Move the VIPs off this machine until its agent restarts. Used by `lvs-handover.service` at shutdown.
    #[command(hide = true)]
    HandOver {
        /// The configuration file.
        #[arg(long, value_name = "FILE", default_value = config::PATH)]
        config: PathBuf,
    },
    /// List the scripts of agent.toml that the script runner would refuse, and exit with 1 if there are any.
    CheckScripts {
        /// The configuration file.
        #[arg(long, value_name = "FILE", default_value = config::PATH)]
        config: PathBuf,
    },
    /// Exit with 1 if this machine has not joined a fleet. Use it to run `init` or `join` only once.
    InFleet {
        /// Also succeed if agent.toml has a `join` section. Used by the systemd unit.
        #[arg(long)]
        or_joining: bool,
        #[command(flatten)]
        common: Common,
    },
    /// Remove all lvsmesh state from this machine's kernel, and delete its identity. Run it after `lvsctl node remove`.
    Leave {
        /// Leave without asking, although the node is still a member.
        #[arg(short, long)]
        yes: bool,
        #[command(flatten)]
        common: Common,
    },
    /// Remove all lvsmesh state from this machine's kernel. The machine stays a member, and serves again when its agent starts.
    Withdraw {
        #[command(flatten)]
        common: Common,
    },
    /// Diagnose this machine and print the findings as JSON. Used by `lvsctl doctor --local`.
    #[command(hide = true)]
    Doctor {
        #[command(flatten)]
        machine: MachineOptions,
        /// The configuration file.
        #[arg(long, value_name = "FILE", default_value = config::PATH)]
        config: PathBuf,
    },
    /// Inspect or recover a node whose fleet has lost its quorum. The agent must be stopped. See docs/recovery.md.
    #[command(subcommand)]
    Recover(Recover),
    /// Clean up after a crashed agent. Started by the agent.
    #[command(hide = true)]
    Guard {
        /// `run_dir` of the agent.
        run_dir: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub enum Recover {
    /// Show this node's Raft state, to find the surviving node with the newest log.
    Inspect {
        #[command(flatten)]
        common: Common,
    },
    /// Make this node the only member of its fleet, in a new epoch and with the addresses in agent.toml. First make sure that the other voters are stopped or powered off. All other nodes must rejoin. This cannot be undone.
    ForceNewFleet {
        /// The fleet's name, as confirmation.
        #[arg(long, value_name = "NAME")]
        fleet: String,
        /// This node's name, as confirmation.
        #[arg(long, value_name = "NODE")]
        survivor: String,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Debug, Args)]
pub struct Common {
    /// The configuration file.
    #[arg(long, value_name = "FILE", default_value = config::PATH)]
    pub config: PathBuf,
    /// Run without TLS: anyone who can reach the port has full control of the fleet.
    #[arg(long)]
    pub insecure: bool,
}
