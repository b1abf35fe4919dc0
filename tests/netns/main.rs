//! Real agents between network namespaces, on any Linux: what needs no IPVS.
//!
//! A document with a VIP and no service floats that VIP on a kernel without IPVS too; with a service, its directors are not eligible there, and
//! say so. Everything about forwarding is in the `lab` suite.

mod accidents;
mod beside;
mod bundle;
mod certificates;
mod checks;
mod commands;
mod degraded;
mod disasters;
mod discovery;
mod doctor;
mod documents;
mod drift;
mod failback;
mod forms;
mod gate;
mod groups;
mod grpc;
mod guard;
mod holder;
mod identity;
mod interchange;
mod ipv6;
mod keepalived;
mod machines;
mod members;
mod migration;
mod notices;
mod notifications;
mod odd;
mod others;
mod package;
mod page;
mod page_traffic;
mod plans;
mod publishing;
mod quiet;
mod reach;
mod readme;
mod responder;
mod shells;
mod silence;
mod stored;
mod storm;
mod timing;
mod trace;
mod track;
mod upgrade;
mod verdict;
mod watcher;
mod watching;
mod without_quorum;
