//! How values are read, written, judged and compared, whatever object they belong to.

mod change;
mod compare;
mod fault;
pub(super) mod keys;
pub(super) mod limits;
mod object;
mod read;
mod rules;
pub(super) mod settings;
mod value;
mod write;

pub(super) use change::OF_REAL_SERVER;
pub use change::{Change, Detail, Effect};
pub(super) use compare::{Difference, by_name, names};
pub use fault::{Fault, Faults, nearest};
pub use object::{Enumeration, Key, Kind, Object};
pub use read::{At, Map, boolean, list, string};
pub(super) use read::{
    NO_ADDRESS, Words, address, duration, integer, network, number, range, secret, suggest, word,
    wrong_type,
};
pub(super) use rules::{Findings, interface, is_link_local, outside, unique_names, whole};
pub use value::Value;
pub(super) use write::{addresses, object, span, values};
