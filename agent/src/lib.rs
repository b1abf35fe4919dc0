//! The daemon: owns every socket, clock, task and file; decides as little as it can.
//!
//! ```text
//!   peers ══ api/peer ══▶ raft::transport ─▶ ┌──────────────┐  gate, view, voters   ┌───────────────┐
//!   lvsctl ═ api/control ▶ fleet/leader ───▶ │ raft thread  │ ────────────────────▶ │ lease thread  │══ UDP, ARP, VRRP
//!                                            │ node, driver │ ◀──────────────────── │ core::lease   │── own netlink: VIP
//!   duties (leader only):                    └──────┬───────┘  pass, campaign, down └──────┬────────┘
//!    health, discovery, membership ─ propose ▲      │ watch<Arc<State>>        watch<Tenure>│   ▲ TableReady, Standing
//!                                                   ▼                                      ▼   │
//!                                            ┌─────────────────────────────────────────────────────┐
//!                                            │ reconcile: observe ─▶ core::plan ─▶ perform ─▶ record │─▶ watch<NodeReport>
//!                                            └─────────────────────────────────────────────────────┘        │
//!                                             report: readiness transitions to the leader ◀─────────────────┘
//! ```
//!
//! Every task has one owner ([`app`]) that joins it; every channel says its depth and what happens when it is full.
//!
//! Each room below imports only rooms that stand under it:
//!
//! | room | what |
//! |---|---|
//! | [`arguments`] | the command line |
//! | [`app`] | starts the parts, joins them, and stops them |
//! | [`setup`] | `lvs-agent init`, `join`, `leave`, `recover`, `doctor` |
//! | [`metrics`] | the table of metrics, and Prometheus' page |
//! | [`api`] | the gRPC server: who may call what, and one file for each thing that `lvsctl` asks |
//! | [`duties`] | tasks that watch and act: health checks, discovery, voters, failback |
//! | [`doctor`] | reads this machine, for what is wrong with it |
//! | [`fleet`] | this node among the others: members, the way to the leader, why a call fails |
//! | [`reconcile`] | makes the kernel match the plan |
//! | [`lease`] | the thread that holds the VIPs |
//! | [`guard`] | the process that cleans up after a dead agent |
//! | [`raft`] | the replicated log |
//! | [`node`] | this machine's identity, and the record of what is ours in its kernel |
//! | [`wire`] | certificates, channels, and the seal of lease datagrams |
//! | [`telemetry`] | logs and traces |
//! | [`config`] | `agent.toml` |

pub mod api;
pub mod app;
pub mod arguments;
pub mod config;
pub mod doctor;
pub mod duties;
#[cfg(test)]
mod fixtures;
pub mod fleet;
pub mod guard;
pub mod lease;
pub mod metrics;
pub mod node;
pub mod raft;
pub mod reconcile;
pub mod scripts;
pub mod setup;
pub mod telemetry;
pub mod wire;
