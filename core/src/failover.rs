//! The single source of decisions about which director can serve the VIPs.
//!
//! [`FleetView`] is the live fleet. The [`Controller`] of each voter acts on it, and a [`Handover`] carries out a
//! planned move. `status`, `can-stop`, `node remove`, `failover` and `simulate` query the same view, and the simulator
//! drives the same state machines as the agent. See `docs/adr/0009-without-a-quorum.md`.
//!
//! A view and a controller cover one failover set: see [`FleetView::of_set`].

pub mod adaptive_quorum;
mod claim_progress;
pub mod connection_loss;
mod controller;
mod controllers;
pub mod director_ranking;
pub mod failback;
mod failback_target;
mod handover;
mod inquiry;
mod item_inquiries;
mod outage;
mod posture;
mod reports;
mod senders;
mod sets;
#[cfg(test)]
mod tests;
mod uplink;
mod view;

pub use claim_progress::{ClaimProgress, ClaimReport};
pub use controller::{Controller, DISK_TEST_INTERVAL, Decision, Local, Rival, TICK};
pub use controllers::Controllers;
pub use handover::{Handover, Progress, Refusal, Step};
pub use inquiry::{Inquiries, Inquiry, Question, Subject};
pub use item_inquiries::{ItemInquiries, ItemRecord};
pub use outage::SetOutage;
pub use outage::{Loss, Outage};
pub(crate) use posture::Penalty;
pub use posture::Posture;
pub use reports::Reports;
pub use senders::{PeerSenders, SenderId, is_virtual_mac};
pub use sets::MoveStep;
pub use sets::{SetConfig, SetReport};
pub use uplink::{MAX_OWN_PACKETS, Neighbours, PROBE_INTERVAL, Traffic, Uplink};
pub use view::{
    FleetView, GroupView, Hold, Move, NodeView, Route, directors_for_policy, is_drained, policy,
};
