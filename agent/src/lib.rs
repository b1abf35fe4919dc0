//! The daemon: owns every socket, clock, task and file, and leaves decisions to `core`.
//!
//! ```text
//!   peers ══ api/peer ══▶ raft::transport ─▶ ┌──────────────┐  vote gate, voters    ┌───────────────┐
//!   lvsctl ═ api/control ▶ fleet/calls ────▶ │ raft thread  │ ────────────────────▶ │ lease thread  │══ UDP, ARP, VRRP
//!                                            │ node, driver │ ◀──────────────────── │ core::lease   │── netlink: VIPs
//!   health, discovery, controllers ─ propose └──────┬───────┘  campaign, step down  └──────┬────────┘
//!                                                   │ watch<Arc<State>>       watch<Tenure>│   ▲ table ready
//!                                                   ▼                                      ▼   │
//!                                            ┌───────────────────────────────────────────────────────┐
//!                                            │ reconcile: observe ─▶ core::kernel_diff ─▶ execute    │─▶ watch<NodeReport>
//!                                            └───────────────────────────────────────────────────────┘
//! ```
//!
//! [`app`] owns and joins every task. Every channel documents its capacity and what happens when it is full.
//!
//! Each module imports only modules below it in this table:
//!
//! | module | purpose |
//! |---|---|
//! | [`arguments`] | the command line |
//! | [`app`] | starts and stops all tasks |
//! | [`setup`] | `lvs-agent init`, `join`, `leave`, `recover`, `doctor` |
//! | [`metrics`] | metric definitions and the Prometheus endpoint |
//! | [`api`] | the gRPC server: authorization, and one file for each request |
//! | [`ui`] | the web UI |
//! | [`status`] | the status of this node and of the fleet |
//! | `data_path` | probes and samples the path of client traffic |
//! | `routed_vips` | announces routed VIP groups |
//! | [`controllers`] | background tasks: failover, failback, membership, rollback |
//! | [`doctor`] | diagnoses this machine |
//! | [`notify`] | mail, webhooks and notify scripts |
//! | [`service_registration`] | publishes services in Consul, DNS and etcd |
//! | [`discovery`] | service discovery |
//! | [`health`] | health checks and tracking |
//! | [`pki`] | the built-in CA, join tokens, renewal and rotation |
//! | [`fleet`] | membership, calls between nodes, their reports, and failover sets |
//! | [`reconcile`] | programs the kernel |
//! | [`connection_copy`] | copies the holder's IPVS connections to the standbys |
//! | [`lease`] | the thread that holds the VIPs |
//! | [`crash_guard`] | the process that cleans up after a crashed agent |
//! | [`raft`] | the replicated log |
//! | [`node`] | this machine's identity, and the record of what lvsmesh created in its kernel |
//! | [`external_clients`] | HTTP and TLS clients for servers outside the fleet |
//! | [`transport`] | connections between agents |
//! | [`tls`] | mTLS credentials and peer identities |
//! | [`scripts`] | runs scripts |
//! | [`telemetry`] | logs and traces |
//! | [`config`] | `agent.toml` |
//! | `blocking` | runs parsers and file reads off the runtime's workers |

// Proving that the futures of the gRPC calls are `Send` needs about as many steps as the default of 128.
#![recursion_limit = "256"]

pub(crate) mod api;
pub mod app;
pub mod arguments;
mod blocking;
pub mod config;
pub mod connection_copy;
pub mod controllers;
pub mod crash_guard;
mod data_path;
pub(crate) mod discovery;
pub mod doctor;
mod exhaustion;
pub mod external_clients;
#[cfg(test)]
mod fixtures;
pub mod fleet;
pub(crate) mod health;
pub mod lease;
pub mod metrics;
pub mod node;
pub(crate) mod notify;
pub mod pki;
pub mod raft;
pub mod reconcile;
mod routed_vips;
pub mod scripts;
pub(crate) mod service_registration;
pub mod setup;
pub mod status;
pub mod telemetry;
pub mod tls;
pub mod transport;
pub mod ui;
mod watch_channel;
