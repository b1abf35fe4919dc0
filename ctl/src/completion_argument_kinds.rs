//! What arguments name, so that the Tab key can offer it.

use clap::builder::ArgExt;

/// What an argument names: `#[arg(add = Names::Services)]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Names {
    Nodes,
    Directors,
    Services,
    Pools,
    Vips,
    /// Services after `lvsctl service`, VIP groups after `lvsctl vip`, and after `lvsctl get` those of the part that it names.
    Objects,
    /// `scheduler=` after `lvsctl service`, `interface=` after `lvsctl vip`.
    Keys,
    /// Nodes and `ADDRESS:PORT`: of the line's service, if it names one; after `undrain` those that are drained.
    RealServers,
    Revisions,
    Tokens,
    Operators,
    /// Of operators.
    Roles,
    Contexts,
    /// What stands behind `-o`.
    Forms,
    /// Words of commands.
    Commands,
}

impl ArgExt for Names {}
