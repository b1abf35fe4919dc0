//! This machine's local state: its identity file, the record of its kernel objects, its listening sockets, the
//! paths that systemd hides from the agent, and pauses of IPVS sysctls.

pub(crate) mod connection_scan;
pub mod identity;
pub(crate) mod interface_faults;
pub(crate) mod listening_sockets;
pub mod owned_kernel_objects;
pub(crate) mod private_file;
pub(crate) mod removal_record;
pub mod sandbox_paths;
pub(crate) mod spare_records;
pub(crate) mod sysctl_pause;
