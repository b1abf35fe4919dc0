//! Marks arguments with the kind of name that they take, for shell completion.

use clap::builder::ArgExt;

/// The kind of name that an argument takes. Attach it with `#[arg(add = Names::Services)]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Names {
    Nodes,
    Directors,
    Services,
    Pools,
    Vips,
    ServicesAndVips,
    /// Names of services, pools or VIP groups, depending on the subcommand or on the section given to `lvsctl get`.
    Objects,
    /// Document keys of the subcommand's object, such as `scheduler=` for `lvsctl service`.
    DocumentKeys,
    /// Node names and `ADDRESS:PORT`, limited to the given service, if any. For `undrain`, only drained real servers.
    RealServers,
    /// Real servers and directors. For `undrain`, only drained ones.
    DrainTargets,
    Revisions,
    Tokens,
    Operators,
    OperatorRoles,
    Contexts,
    OutputFormats,
    Subcommands,
}

impl ArgExt for Names {}
