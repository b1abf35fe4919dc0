//! This machine's local state: its identity file, the record of its kernel objects, its listening sockets, the
//! paths that systemd hides from the agent, and a pause of IPVS connection expiry.

pub(crate) mod expiry_pause;
pub mod identity;
pub(crate) mod listening_sockets;
pub mod owned_kernel_objects;
pub(crate) mod private_file;
pub(crate) mod removal_record;
pub mod sandbox_paths;
pub(crate) mod spare_records;
