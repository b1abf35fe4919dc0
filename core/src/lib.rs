//! The pure part of lvsmesh: no clocks, sockets, threads, randomness, logging or hash maps.
//!
//! In the order in which data flows:
//!
//! 1. [`model`] has the types of the desired state, and [`document`] reads them from YAML.
//! 2. [`command`] defines log entries, and [`state`] applies them.
//! 3. [`kernel_planner`] computes one node's desired kernel state.
//! 4. [`plan`] compares that with the kernel and orders the operations. [`change_preview`] does steps 2 to 4 as a dry
//!    run.
//! 5. [`service_health`] and [`failover`] evaluate the result, and [`doctor`] diagnoses a machine.
//!
//! State machines that take `(now, input)` and return effects: [`vip_engine`], [`lease`], [`vrrp`], [`health`],
//! [`health_probes`], [`discovery`], [`failback`], [`director_ranking`], [`auto_rollback`], [`events`], [`notify`],
//! [`service_registration`] and [`pki`]. [`packet`] has ARP and NDP, and [`version`] the feature levels.
//!
//! # Words with several meanings
//!
//! | word | meaning | names |
//! |---|---|---|
//! | trial | a committed change that awaits confirmation | `Command::Try`, `Command::Trial`, `OnTrial` |
//! | trial | a VIP group that the fleet only watches, usually beside keepalived | `vips[].trial`, `trial_observer` |
//! | trying | probes that test a change before it is committed | `TryPlan` |
//! | plan | one node's desired kernel state | [`kernel_planner`], `NodePlan` |
//! | plan | the operations that bring a kernel to that state | [`plan`], `Plan` |
//! | plan | the preview of a change | `lvsctl plan`, [`change_preview`] |

pub mod auto_rollback;
pub mod change_preview;
pub mod change_trace;
pub mod command;
pub mod data_path;
pub mod director_ranking;
pub mod discovery;
pub mod doctor;
pub mod document;
pub mod error_chain;
pub mod events;
pub mod failback;
pub mod failover;
pub mod fleet_id;
pub mod health;
pub mod health_probes;
pub mod kernel_planner;
pub mod lease;
pub mod membership;
pub mod model;
pub mod node_down;
pub mod notify;
pub mod packet;
pub mod peer_identity;
pub mod peer_paths;
pub mod pki;
pub mod plan;
pub mod released_text;
pub mod routed_vips;
pub mod service_health;
pub mod service_registration;
pub mod sole_voter;
pub mod state;
pub mod time;
pub mod trial_observer;
pub mod version;
pub mod vip_engine;
pub mod vrrp;
