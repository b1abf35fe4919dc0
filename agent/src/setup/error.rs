//! Why a command that needs no running agent did not do its work, and what to do about it.

use std::net::SocketAddr;
use std::path::PathBuf;

use lvsmesh_kernel::KernelError;

use super::machine_config::MachineError;
use crate::node::identity::IdentityError;
use crate::pki::issuer::IssueError;
use crate::pki::join_token::InvalidToken;
use crate::pki::key_store::KeysError;
use crate::raft::storage::StoreError;
use crate::reconcile::TeardownError;
use crate::tls::credentials::TlsError;

/// Where an agent listens unless told otherwise.
pub(super) const PORT: u16 = 7400;

/// Why a command did not do its work.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The key or the certificate that this machine has of its fleet is lost or damaged.
    #[error("cannot use the certificates and keys in {}", directory.display())]
    Own {
        directory: PathBuf,
        #[source]
        source: Box<TlsError>,
    },
    #[error(transparent)]
    Keys(#[from] KeysError),
    #[error(transparent)]
    Issue(#[from] IssueError),
    #[error(transparent)]
    Machine(#[from] MachineError),
    /// Neither files nor the fleet give this node a certificate, and `--insecure` was not given.
    #[error(
        "this node has no certificate: none was issued by the fleet, agent.toml has no [tls], and --insecure was not given"
    )]
    Insecure,
    /// A machine wants to join a fleet that makes its own certificates, as far as it says.
    #[error("a join token is required: agent.toml has no [tls], and --insecure was not given")]
    NoToken,
    /// A token, and certificates that do not come from the fleet.
    #[error("a join token cannot be used here: {}", if *insecure { "--insecure disables TLS" } else { "agent.toml has [tls], which provides this node's certificate" })]
    Token { insecure: bool },
    #[error(transparent)]
    Ticket(#[from] InvalidToken),
    /// `--token-file` or `join.token_file`.
    #[error("cannot read the join token in {}", path.display())]
    TokenFile { path: PathBuf, source: lvsmesh_common::text::Unreadable },
    /// The first node of such a fleet is no director.
    #[error("the first node of a fleet must be a director, because it stores the CA key")]
    NoDirector,
    /// The agent there has another authority.
    #[error("the agent at {address} does not belong to the fleet that issued this token")]
    OtherFleet { address: SocketAddr },
    /// There is no connection.
    #[error("cannot connect to an agent at {address}: {reason}")]
    Unreachable { address: SocketAddr, reason: String },
    /// The fleet's name has a wrong form.
    #[error("invalid fleet name `{name}`: expected 1 to 63 characters of [a-z0-9-]")]
    Fleet { name: String },
    /// The address cannot be used.
    #[error("invalid agent address `{address}`")]
    Address {
        address: String,
        /// Why, if it was looked up.
        #[source]
        source: Option<std::io::Error>,
    },
    /// The agent there did not admit this machine.
    #[error("the agent at {address} refused the join request: {reason}")]
    Refused {
        address: SocketAddr,
        /// The agent's or the transport's message.
        reason: String,
        /// What it says to do.
        hint: Option<String>,
    },
    /// Its answer lacks something or is malformed.
    #[error("invalid response from the agent at {address}: {reason}")]
    Answer {
        address: SocketAddr,
        /// What is wrong with it.
        reason: String,
    },
    /// No random numbers.
    #[error("cannot get random numbers for the lease key")]
    Random(#[source] std::io::Error),
    /// Another process has the data directory.
    #[error("an agent is running with the data directory {}", dir.display())]
    Running { dir: PathBuf },
    /// The log went backwards, and no member has admitted this node again.
    #[error("the Raft log {} has lost entries, for example after a restore from an older disk image, and this node cannot rejoin under a new ID: {reason}", path.display())]
    Rejoin { path: PathBuf, reason: String },
    #[error(transparent)]
    Teardown(#[from] TeardownError),
    #[error(transparent)]
    Kernel(#[from] KernelError),
    /// Some of our objects could not be removed from the kernel.
    #[error("cannot remove all kernel state:{}", .0.iter().map(|line| format!("\n  {line}")).collect::<String>())]
    Left(Vec<String>),
    /// The packet filter that keeps VIPs silent which this node does not hold.
    #[error("cannot detach an eBPF filter left by an agent")]
    Gate(#[source] std::io::Error),
    /// A file of the data directory.
    #[error("cannot remove {}", path.display())]
    Remove {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
}

impl BootstrapError {
    /// What to do about it.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Identity(error) => error.hint(),
            Self::Store(error) => error.hint(),
            Self::Insecure => Some(
                "join with a token to get a certificate from the built-in CA, or configure your own certificate under [tls] in agent.toml; with --insecure, anyone who can reach the port has full control of the fleet".to_owned(),
            ),
            Self::NoToken | Self::TokenFile { .. } => Some(
                "`lvsctl token create`, as root on a director, prints a join command with a token".to_owned(),
            ),
            Self::Token { .. } => Some("omit --token or `join.token_file`".to_owned()),
            Self::NoDirector => Some("run `lvs-agent init` on a director, and join from this machine".to_owned()),
            Self::OtherFleet { .. } => Some(
                "check the address, and that the token is complete. If both are right, the fleet has rotated its CA since: create a new token with `lvsctl token create` on a director".to_owned(),
            ),
            Self::Unreachable { .. } => Some("check that its agent is running and that TCP port 7400 is reachable".to_owned()),
            Self::Machine(error) => error.hint(),
            Self::Refused { hint, .. } => hint.clone(),
            Self::Address { .. } => Some(format!("expected HOST or HOST:PORT; the default port is {PORT}")),
            Self::Rejoin { .. } => Some("the agent retries at each start; to rejoin manually, run `lvs-agent join ADDRESS --replace`".to_owned()),
            Self::Running { .. } => Some("stop it first: `systemctl stop lvs-agent`".to_owned()),
            Self::Gate(_) => Some("the leftover filter blocks VIP announcements from this machine; look for lvsmesh_gate in `tc filter show dev IFACE egress`".to_owned()),
            Self::Left(_) => Some("run the command again to remove the rest".to_owned()),
            Self::Own { .. } => Some(
                "restore the files, or run `lvs-agent leave` here and join again with a token from `lvsctl token create`".to_owned(),
            ),
            Self::Tls(_)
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
