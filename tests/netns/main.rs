//! End-to-end tests that run real agents in network namespaces and need no IPVS.
//!
//! A VIP without a service also fails over on a kernel without IPVS. With a service, directors on such a kernel report
//! that they are not eligible. Forwarding is tested in the `lab` suite.

mod busy_machine;
mod changes;
mod clients;
mod deploy;
mod failover;
mod failover_sets;
mod fencing;
mod floating_ip;
mod harness;
mod health;
mod import;
mod integrations;
mod managers;
mod membership;
mod observability;
mod releases;
mod routed;
mod security;
mod sites;
mod vrrp;
