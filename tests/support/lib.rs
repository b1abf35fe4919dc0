//! Test harness that creates and observes fleets in network namespaces, from one process.
//!
//! ```text
//!   Lab       namespaces, a switch, links that can be cut            netns, link, lab
//!   Fleet     agents, certificates and lvsctl on a lab's nodes       pki, agent, ctl, fleet
//!   Cluster   a fleet or keepalived pair, and failure scenarios      cluster, disk, accidents
//!   year      work on a load balancer under open connections         year, copy_site
//!   Routed    directors behind a BGP router                          routed
//!   Site      booted machines with the package                       machine, site, readme, managers
//!   peers     keepalived, FRR, tshark, DNS, OTLP, a browser          process, peers, browser
//!   load      HTTP servers and clients, TCP connections, UDP probes  pages, connections, probe
//!   observers frames at the switch, route events, addresses          capture, monitor, link, watcher, split_brain
//! ```
//!
//! Every resource is released when its owner is dropped, also when a test panics. A namespace lives as long as its
//! descriptor, and dropping a lab kills the processes that are still in its namespaces. Tests wait for conditions with
//! [`timing::eventually`] instead of sleeping. `LVSMESH_SLOW` extends the timeouts for an emulated kernel.
//!
//! The binaries under test are those next to the test program (`target/debug/lvs-agent`, `lvsctl`), so build the
//! workspace first.

pub mod accidents;
pub mod agent;
pub mod browser;
pub mod capture;
pub mod ci_job;
pub mod cluster;
pub mod concurrency;
pub mod connections;
pub mod copy_site;
pub mod cpu_usage;
pub mod ctl;
pub mod differential;
pub mod disk;
pub mod document;
mod failover;
pub mod fleet;
pub mod history;
pub mod lab;
pub mod link;
pub mod machine;
pub mod managers;
pub mod many_addresses;
pub mod monitor;
pub mod netns;
pub mod pages;
pub mod pair_status;
pub mod peers;
pub mod pki;
pub mod probe;
pub mod process;
pub mod random;
pub mod readme;
pub mod reference;
pub mod routed;
pub mod shared_fleet;
pub mod site;
pub mod snmp;
pub mod split_brain;
pub mod suspects;
pub mod timing;
pub mod watcher;
pub mod year;

pub use fleet::Fleet;
pub use lab::Lab;
pub use timing::{eventually, scaled};
