//! Real agents between network namespaces, on any Linux: what needs no IPVS.
//!
//! A document with a VIP and no service floats that VIP on a kernel without IPVS too; with a service, its directors are not eligible there, and
//! say so. Everything about forwarding is in the `lab` suite.

mod changes;
mod clients;
mod deploy;
mod failover;
mod fencing;
mod floating_ip;
mod harness;
mod health;
mod import;
mod integrations;
mod membership;
mod observability;
mod releases;
mod routed;
mod security;
mod vrrp;
