//! The pure part of lvsmesh: no clocks, sockets, threads, randomness, logging or hash maps.
//!
//! In the order in which data flows:
//!
//! 1. [`model`] has the types of the desired state, and [`document`] reads them from YAML.
//! 2. [`command`] defines log entries, and [`state`] applies them.
//! 3. [`kernel_target`] computes one node's desired kernel state.
//! 4. [`kernel_diff`] compares that with the kernel and orders the operations. [`change::preview`] does steps 2 to 4 as
//!    a dry run.
//! 5. [`verdict`] and [`failover`] evaluate the result, and [`doctor`] diagnoses a machine.
//!
//! State machines that take `(now, input)` and return effects are in [`vip_engine`], [`lease`], [`vrrp`], [`health`],
//! [`probes`], [`discovery`], [`failover`], [`fleet`], [`change`], [`events`], [`notify`], [`service_registration`] and
//! [`pki`]. [`membership`] decides who votes, [`connection_copy`] what the standbys learn of the holder's connections,
//! [`packet`] has ARP and NDP, and [`version`] the feature levels.
//!
//! A *trial* is a VIP group that the fleet only watches, usually beside keepalived. Only the public API also uses the
//! word for a *pending* change, which is committed and awaits confirmation. *Trying* is probing a change before that.

pub mod body_pattern;
pub mod change;
pub mod command;
pub mod connection_copy;
pub mod discovery;
pub mod doctor;
pub mod document;
pub mod error_chain;
pub mod events;
pub mod failover;
pub mod fleet;
pub mod fleet_id;
pub mod health;
pub mod kernel_diff;
pub mod kernel_target;
pub mod lease;
pub mod membership;
pub mod model;
pub mod node_fault;
pub mod notify;
pub mod packet;
pub mod pki;
pub mod probes;
pub mod routed_vips;
pub mod script_output;
pub mod service_registration;
pub mod state;
pub mod stored_text;
pub mod time;
pub mod verdict;
pub mod version;
pub mod vip_engine;
pub mod vrrp;
