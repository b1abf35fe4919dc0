//! Errors of the commands that run without the agent, with hints for fixing them.

use std::net::SocketAddr;
use std::path::PathBuf;

use lvsmesh_kernel::KernelError;

use super::machine_config::MachineError;
use crate::config::DEFAULT_GRPC_PORT;
use crate::node::identity::IdentityError;
use crate::pki::issuer::IssueError;
use crate::pki::join_token::InvalidToken;
use crate::pki::key_store::KeysError;
use crate::raft::storage::StoreError;
use crate::reconcile::TeardownError;
use crate::tls::credentials::TlsError;

/// Why a setup command failed.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// This node's key or certificate from the built-in CA is missing or corrupt.
    #[error("cannot use the certificates and keys in {}", directory.display())]
    Own { directory: PathBuf, source: Box<TlsError> },
    #[error(transparent)]
    Keys(#[from] KeysError),
    #[error(transparent)]
    Issue(#[from] IssueError),
    #[error(transparent)]
    Machine(#[from] MachineError),
    #[error(
        "this node has no certificate: none was issued by the fleet, agent.toml has no [tls], and --insecure was not given"
    )]
    Insecure,
    #[error("a join token is required: agent.toml has no [tls], and --insecure was not given")]
    NoToken,
    /// A join token was given together with `[tls]` or `--insecure`.
    #[error("a join token cannot be used here: {}", if *insecure { "--insecure disables TLS" } else { "agent.toml has [tls], which provides this node's certificate" })]
    Token { insecure: bool },
    #[error(transparent)]
    Ticket(#[from] InvalidToken),
    /// The file in `--token-file` or `join.token_file` is unreadable.
    #[error("cannot read the join token in {}", path.display())]
    TokenFile { path: PathBuf, source: lvsmesh_common::text::Unreadable },
    #[error("{} contains no join token", path.display())]
    NoTokenInFile { path: PathBuf, source: InvalidToken },
    #[error("{} contains several join tokens", path.display())]
    SeveralTokensInFile { path: PathBuf },
    #[error("the first node of a fleet must be a director, because it stores the CA key")]
    NoDirector,
    /// The agent's CA does not match the token's pin.
    #[error("the agent at {address} does not belong to the fleet that issued this token")]
    OtherFleet { address: SocketAddr },
    #[error("cannot connect to an agent at {address}: {reason}")]
    Unreachable { address: SocketAddr, reason: String },
    #[error("invalid fleet name `{name}`: expected 1 to 63 characters of [a-z0-9-]")]
    Fleet { name: String },
    #[error("invalid agent address `{address}`")]
    Address {
        address: String,
        /// The resolver's error, if the lookup failed.
        source: Option<std::io::Error>,
    },
    #[error("cannot store the join token in {}", path.display())]
    RejoinToken { path: PathBuf, source: std::io::Error },
    #[error("the agent at {address} refused the join request: {reason}")]
    Refused {
        address: SocketAddr,
        /// The agent's or the transport's message.
        reason: String,
        /// The agent's suggested fix.
        hint: Option<String>,
        /// Whether the fleet has refused the token, so that a retry cannot succeed.
        is_final: bool,
    },
    /// The machine was not admitted, because that needs its operator's consent.
    #[error(
        "this director would track nothing, unlike {directors}, so a failed program here would move no VIP"
    )]
    LacksTracking { directors: String },
    /// The agent's response is incomplete or malformed.
    #[error("invalid response from the agent at {address}: {reason}")]
    Answer { address: SocketAddr, reason: String },
    #[error("cannot get random numbers for the lease key")]
    Random(#[source] std::io::Error),
    /// Another process has locked the data directory.
    #[error("an agent is running with the data directory {}", dir.display())]
    Running { dir: PathBuf },
    /// The Raft log has regressed, and no member has readmitted this node.
    #[error("the Raft log {} has lost entries, for example after a restore from an older disk image, and this node cannot rejoin under a new ID: {reason}", path.display())]
    Rejoin { path: PathBuf, reason: String },
    #[error(transparent)]
    Teardown(#[from] TeardownError),
    #[error(transparent)]
    Kernel(#[from] KernelError),
    /// Some objects that lvsmesh owns could not be removed from the kernel.
    #[error("cannot remove all kernel state:{}", .0.iter().map(|line| format!("\n  {line}")).collect::<String>())]
    Left(Vec<String>),
    /// The egress filter, which blocks announcements of VIPs that this node does not hold, cannot be detached.
    #[error("cannot detach an eBPF filter left by an agent")]
    Gate(#[source] std::io::Error),
    /// A file in the data directory cannot be removed.
    #[error("cannot remove {}", path.display())]
    Remove { path: PathBuf, source: std::io::Error },
}

impl BootstrapError {
    /// Returns a suggested fix.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Identity(error) => error.hint(),
            Self::Store(error) => error.hint(),
            Self::Insecure => Some(
                "join with a token to get a certificate from the built-in CA, or configure your own certificate under \
                 an uncommented `[tls]` in agent.toml; with --insecure, anyone who can reach the port has full \
                 control of the fleet".to_owned(),
            ),
            Self::NoToken | Self::TokenFile { .. } | Self::NoTokenInFile { .. } => Some(
                "`lvsctl token create`, as root on a director, prints a join command with a token".to_owned(),
            ),
            Self::SeveralTokensInFile { .. } => Some("keep only the token for this machine's role".to_owned()),
            Self::Token { .. } => Some("omit --token or `join.token_file`".to_owned()),
            Self::NoDirector => Some("run `lvs-agent init` on a director, and join from this machine".to_owned()),
            Self::OtherFleet { .. } => Some(
                "check the address, and that the token is complete. If both are right, the fleet has rotated its CA since: create a new token with `lvsctl token create` on a director".to_owned(),
            ),
            Self::Unreachable { .. } => Some("check that its agent is running and that TCP port 7400 is reachable".to_owned()),
            Self::Machine(error) => error.hint(),
            Self::Refused { hint, .. } => hint.clone(),
            Self::LacksTracking { directors } => Some(format!(
                "add --track-process NAME, or copy the `[track]` sections from agent.toml on {directors}; to join \
                 without tracking, add --yes"
            )),
            Self::Address { .. } => Some(format!("expected HOST or HOST:PORT; the default port is {DEFAULT_GRPC_PORT}")),
            Self::Rejoin { .. } => Some("the agent retries at each start; to rejoin manually, run `lvs-agent join ADDRESS --replace`".to_owned()),
            Self::Running { .. } => Some("stop it first: `systemctl stop lvs-agent`".to_owned()),
            Self::Gate(_) => Some("the leftover filter blocks VIP announcements from this machine; look for lvsmesh_gate in `tc filter show dev IFACE egress`".to_owned()),
            Self::Left(_) => Some("run the command again to remove the rest".to_owned()),
            Self::Own { .. } => Some(
                "restore the files, or run `lvs-agent leave` here and join again with a token from `lvsctl token create`".to_owned(),
            ),
            Self::Tls(_)
            | Self::RejoinToken { .. }
            | Self::Keys(_)
            | Self::Issue(_)
            | Self::Ticket(_)
            | Self::Fleet { .. }
            | Self::Answer { .. }
            | Self::Random(_)
            | Self::Teardown(_)
            | Self::Kernel(_)
            | Self::Remove { .. } => None,
        }
    }
}
