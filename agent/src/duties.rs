//! Tasks that each watch one thing and act on it. What they decide is in `core`.
//!
//! | who | task |
//! |---|---|
//! | the leader | [`health`] checks real servers, [`discovery`] finds them, [`slow_start`] gives them their weight, [`overrides`] ends what operators have said for a time, [`membership`] adds and removes voters, [`rotation`] replaces the fleet's authority and lease key, [`lookout`] puts into the log what only the leader sees, [`trial`] takes changes back that nobody confirms, [`notifications`] tells people what happens, [`publishing`] tells registries of services |
//! | directors that do not lead | [`health::opinion`] says which real servers they reach, [`order`] keeps real servers in the holder's order |
//! | every director | [`uplinks`] probes the gateways, [`health::track`] runs the tracked programs |
//! | the holder | [`failback`] moves the VIPs back to a preferred director, [`ranking`] to a better one; [`takeover`] traces how they came |
//! | every node | [`merge`] commits what was served without the log, [`report`] tells the fleet whether this real server is ready, [`standing`] tells lease and Raft how eagerly to campaign, [`certificate`] keeps the node's own alive, [`lease_key`] has the lease go by the fleet's keys, [`notices`] tells the machine's programs when VIPs, pools and real servers come and go |
//!
//! While the log cannot commit, the holder runs [`health`], [`slow_start`], [`overrides`] and [`notifications`] on its own view.
//!
//! [`handover`] moves the VIPs: for an operator, for [`failback`] and [`ranking`], and when the holder's agent stops.

pub mod certificate;
pub mod discovery;
pub mod failback;
pub mod handover;
pub mod health;
mod leading;
pub mod lease_key;
pub mod lookout;
pub mod membership;
pub mod merge;
pub mod notices;
pub mod notifications;
pub mod order;
pub mod overrides;
pub mod publishing;
pub mod ranking;
pub mod report;
pub mod rotation;
pub mod slow_start;
pub mod standing;
pub mod survival;
pub mod takeover;
pub mod trial;
pub mod uplinks;
