//! The decisions behind the copy of the holder's IPVS connections on the standbys.
//!
//! The holder's agent relays the [`Record`]s of its kernel's master sync daemon, and reads its whole table for a
//! standby that may lack entries ([`TableCopy`]). The standby's agent passes them through an [`Intake`] to its kernel's
//! backup daemon. ADR 0023 has the reasons.
//!
//! Whether a director takes part is decided with the rest of its kernel state, in
//! [`kernel_target::copy_roles`](crate::kernel_target::copy_roles).

mod capacity;
mod copied_table;
#[cfg(test)]
mod fixtures;
mod intake;
mod record;
mod table_copy;
mod takeovers;

pub use capacity::Capacity;
pub use copied_table::CopiedTable;
pub use intake::Intake;
pub use record::{
    MARKERS_PER_FLUSH, MalformedRecord, Record, Row, decode_message, decode_records,
    encode_messages, is_marker_address,
};
pub use table_copy::{Pace, PassResult, TableCopy};
pub use takeovers::{Legacy, Takeovers};
