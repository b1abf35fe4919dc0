//! The VIP engine: every decision about the VIP groups of one director, as a pure state machine. The lease thread and
//! the simulator both drive it.
//!
//! *Inputs*: the configuration, lease datagrams, Raft's state, packets from the groups' segments, and the time.
//! *Outputs*: packets to send, addresses to add and remove, and directives to Raft.
//!
//! [`Engine`] owns the [lease](crate::lease) and one [`Group`] for each VIP group. A
//! group keeps all its state itself, and is in one [`GroupState`]:
//!
//! ```text
//!                      a lease is won, or a takeover is due         a foreign master, or an address in use
//!   ┌───────────┐     ┌─────────┐ ───────────────────▶ ┌─────────┐ ───────────────────▶ ┌──────────┐
//!   │ releasing │ ──▶ │ Standby │ ◀─────────────────── │ Probing │ ◀─────────────────── │ Yielding │
//!   └───────────┘     └─────────┘   a holder is seen   └─────────┘     it has gone      └──────────┘
//!         ▲                                                 │ nobody answers                  ▲
//!         │                                                 ▼                                 │
//!         │   a handover, a fault,     ┌─────────────────────────────────────────┐            │
//!         ├─── or a better holder ──── │ HoldingWithLease ◀─▶ HoldingWithoutLease│ ─ outranked┘
//!         │                            └─────────────────────────────────────────┘
//!         │                          the lease has expired │           ▲ nobody has taken over
//!         │                                                ▼           │
//!         │                                              ┌───────────────┐
//!         └──────────── another holder is seen ───────── │   Verifying   │
//!                                                        └───────────────┘
//! ```
//!
//! Releasing takes one step: the engine emits [`GroupEffect::Release`] before any
//! effect that lets another node claim. A claim may take many steps, because `pacing.rs` limits the addresses and
//! packets of each. The caller may also [return](Input::Withheld) those for which it has had no time.
//!
//! A group combines three parts:
//!
//! | part | decides |
//! |---|---|
//! | [`Coexist`](crate::vrrp::Coexist), in `group/leased.rs` | under a lease: whether to probe, claim or yield |
//! | [`Fallback`](crate::vrrp::Fallback), in `group/unleased.rs` | without a lease: whether to take over or keep it |
//! | the claim, in `group/claim.rs` | what the kernel has, and what is sent when |
//!
//! Only the default failover set follows the lease. The groups of a named set are always held without one:
//! `named_set.rs` derives the set's tenure and heartbeats from them, and `set_move.rs` hands the set over (ADR 0016).
//! `shared_routers.rs` merges the adverts of groups that are one virtual router.
//!
//! The engine only schedules emissions. The caller must read the clock and ask
//! [`Engine::may_emit_until`] immediately before each (ADR 0002 rule 4).

pub mod address_prober;
mod context;
mod effect;
mod engine;
mod group;
mod groups;
pub mod hand_back_requests;
mod heartbeat;
mod holder_signs;
mod input;
mod leftovers;
mod many_addresses;
mod named_set;
mod pacing;
mod peers;
mod prefixes;
pub(crate) mod reconfiguration;
mod route_progress;
mod schedule;
mod set_move;
mod settings;
mod shared_routers;
mod tenure;
#[cfg(test)]
mod tests;
pub mod trial_observer;

pub use effect::{AdvertFault, AdvertKind, Effect, Event, GroupEffect};
pub use engine::Engine;
pub use group::{Group, GroupState, UnrelatedRouter};
pub use heartbeat::Heartbeat;
pub use holder_signs::HolderSign;
pub use input::{AddressClaim, GroupId, Input, Link, LocalAddresses, Packet, ReceivedAdvert};
pub use leftovers::{Cleanup, HostAddress, PreviousRun};
pub use many_addresses::{
    FENCED_LIFETIME, fenced_lifetime, needs_egress_filter, slow_release_warning,
};
pub use named_set::SetStatus;
pub use prefixes::{prefix_candidates, remove_overlapping};
pub use set_move::MoveError;
pub use tenure::Tenure;
