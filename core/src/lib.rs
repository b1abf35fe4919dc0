//! The pure part of lvsmesh: nothing here reads a clock, opens a socket, starts a thread or rolls dice.
//!
//! In the order in which data flows:
//!
//! 1. [`model`]: the nouns of the desired state, and [`document`]: a YAML tree becomes them, every fault with its path;
//! 2. [`command`] and [`state`]: what a log entry can ask, and the only writer of replicated state;
//! 3. [`placement`]: replicated state and one node give that node's plan;
//! 4. [`plan`]: the observed kernel and the plan give ordered operations, each with its reason;
//!    [`foresight`] does 2 to 4 beforehand;
//! 5. beside them, machines that take `(now, input)` and give effects: [`lease`] (who may hold, until when), [`health`] (up or down),
//!    [`discovery`] (what a source's answers mean), [`failback`] (when the VIPs move back), [`trial`] (when a change is taken back),
//!    [`notices`] (what scripts are told), [`events`] (what happened, as everybody is told), [`letter`] (the same by mail),
//!    [`publishing`] (what others find in registries); and the wire forms of [`vrrp`], [`arp`] and [`ndp`].
//! 6. who may do what: [`operators`] for people, [`tokens`] for machines.
//! 7. [`doctor`]: what is wrong with a machine; [`version`]: what a fleet of mixed releases may use.
//!
//! What is absent is the point: no tokio, no netlink, no protobuf, no Raft, no logging, no hash maps, no randomness.
#![warn(missing_docs)]

pub mod arp;
pub mod authorities;
pub mod command;
pub mod discovery;
pub mod doctor;
pub mod document;
pub mod events;
pub mod failback;
pub mod foresight;
pub mod health;
pub mod lease;
pub mod lease_keys;
pub mod letter;
pub mod membership;
pub mod model;
pub mod ndp;
pub mod notices;
pub mod operators;
pub mod placement;
pub mod plan;
pub mod probing;
pub mod publishing;
pub mod ranking;
pub mod state;
pub mod survival;
pub mod time;
pub mod tokens;
pub mod trace;
pub mod trial;
pub mod verdict;
pub mod version;
pub mod vrrp;
