//! IPv6 neighbour solicitations and advertisements over Ethernet (RFC 4861 §4.3, §4.4).

mod advertisement;
mod icmpv6;
mod solicitation;

pub use advertisement::{Advertisement, DecodeError, FRAME_LEN, unsolicited};
pub use icmpv6::{ALL_NODES, ETHERTYPE};
pub use solicitation::{
    PROBE_LEN, Solicitation, SolicitationError, probe, solicitation, solicited_node,
};
