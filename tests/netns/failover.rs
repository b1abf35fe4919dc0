//! Which director holds the VIPs after a fault.

mod accidents;
mod added_addresses;
mod busy_port;
mod confirmations;
mod containment;
mod degraded;
mod failback;
mod false_alarms;
mod fault_sequences;
mod hand_back;
pub(crate) mod holder;
mod lease_socket;
mod many_addresses;
mod many_groups;
mod on_call_commands;
mod own_packets;
pub(crate) mod partial_faults;
mod reach;
mod second_path;
mod split_segment;
mod stop_evidence;
mod survival;
mod timing;
mod track;
mod unnumbered_link;
mod without_quorum;
