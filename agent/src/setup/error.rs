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
    #[error("what this machine has of its fleet in {} cannot be used", directory.display())]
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
        "this node has no certificate: the fleet gave it none, agent.toml has no [tls], and --insecure was not given"
    )]
    Insecure,
    /// A machine wants to join a fleet that makes its own certificates, as far as it says.
    #[error("a token is needed: agent.toml has no [tls], and --insecure was not given")]
    NoToken,
    /// A token, and certificates that do not come from the fleet.
    #[error("a token is of no use here: {}", if *insecure { "--insecure does without certificates" } else { "agent.toml has [tls], whose files are this node's certificate" })]
    Token { insecure: bool },
    #[error(transparent)]
    Ticket(#[from] InvalidToken),
    /// The first node of such a fleet is no director.
    #[error(
        "the first machine of a fleet has to be a director: it keeps the key that makes certificates"
    )]
    NoDirector,
    /// The agent there has another authority.
    #[error("the agent at {address} is not of the fleet that this token is for")]
    OtherFleet { address: SocketAddr },
    /// There is no connection.
    #[error("there is no connection to an agent at {address}: {reason}")]
    Unreachable { address: SocketAddr, reason: String },
    /// The fleet's name has a wrong form.
    #[error("invalid fleet name `{name}`: 1 to 63 characters of [a-z0-9-] are allowed")]
    Fleet { name: String },
    /// The address cannot be used.
    #[error("invalid address of an agent: `{address}`")]
    Address {
        address: String,
        /// Why, if it was looked up.
        #[source]
        source: Option<std::io::Error>,
    },
    /// The agent there did not admit this machine.
    #[error("the agent at {address} did not admit this machine: {reason}")]
    Refused {
        address: SocketAddr,
        /// The agent's or the transport's message.
        reason: String,
        /// What it says to do.
        hint: Option<String>,
    },
    /// Its answer lacks something or is malformed.
    #[error("the answer of the agent at {address} cannot be used: {reason}")]
    Answer {
        address: SocketAddr,
        /// What is wrong with it.
        reason: String,
    },
    /// No random numbers.
    #[error("the kernel gives no random numbers for the lease key")]
    Random(#[source] std::io::Error),
    /// Another process has the data directory.
    #[error("an agent runs on {}", dir.display())]
    Running { dir: PathBuf },
    /// The log went backwards, and no member has admitted this node again.
    #[error("the log {} has lost entries, as after a restore from an older image, and this node cannot rejoin under a new id: {reason}", path.display())]
    Rejoin { path: PathBuf, reason: String },
    #[error(transparent)]
    Teardown(#[from] TeardownError),
    #[error(transparent)]
    Kernel(#[from] KernelError),
    /// Some of our objects could not be removed from the kernel.
    #[error("not everything could be undone:{}", .0.iter().map(|line| format!("\n  {line}")).collect::<String>())]
    Left(Vec<String>),
    /// The packet filter that keeps VIPs silent which this node does not hold.
    #[error("a gate that an agent has left cannot be taken away")]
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
                "a fleet that makes its own certificates gives one to whoever joins with a token; others are named in [tls]; --insecure runs without, and then anybody who reaches the port rules the fleet".to_owned(),
            ),
            Self::NoToken => Some(
                "`lvsctl token create`, as root on a director, prints the command with a token".to_owned(),
            ),
            Self::Token { .. } => Some("leave --token out".to_owned()),
            Self::NoDirector => Some("run `lvs-agent init` on a director, and join from this machine".to_owned()),
            Self::OtherFleet { .. } => Some(
                "is the address right, and the token copied whole? If so, the fleet has replaced its authority since the token was made: `lvsctl token create` on a director there makes one that fits".to_owned(),
            ),
            Self::Unreachable { .. } => Some("does its agent run, and is the way to TCP port 7400 open?".to_owned()),
            Self::Machine(error) => error.hint(),
            Self::Refused { hint, .. } => hint.clone(),
            Self::Address { .. } => Some(format!("HOST or HOST:PORT; the port is {PORT} unless given")),
            Self::Rejoin { .. } => Some("each start of the agent tries again; to do it by hand, run `lvs-agent join ADDRESS --replace`".to_owned()),
            Self::Running { .. } => Some("stop it first: `systemctl stop lvs-agent`".to_owned()),
            Self::Gate(_) => Some("`tc filter show dev IFACE egress` shows it as lvsmesh_gate; it keeps VIPs silent on this machine".to_owned()),
            Self::Left(_) => Some("run the command again; what is left is still on record".to_owned()),
            Self::Own { .. } => Some(
                "put its files back, or run `lvs-agent leave` here, and join again with a token from `lvsctl token create`".to_owned(),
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
