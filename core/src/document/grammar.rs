//! How values are read, written, judged and compared, whatever object they belong to.

mod change_summary_line;
mod compare;
pub(super) mod keys;
pub(super) mod limits;
mod object_declarations;
mod read;
pub(super) mod scalars;
pub(super) mod simple_fields;
mod validation_error;
mod validation_rules;
mod value;
mod write;

pub(super) use change_summary_line::OF_REAL_SERVER;
pub use change_summary_line::{Change, Detail, Effect};
pub(super) use compare::{Difference, by_name, names};
pub use object_declarations::{Enumeration, Key, Kind, Object};
pub use read::{At, Map, boolean, list, string};
pub(super) use read::{
    NO_ADDRESS, Words, address, duration, integer, network, number, range, secret, suggest, word,
    wrong_type,
};
pub use validation_error::{Fault, Faults, nearest};
pub(super) use validation_rules::{
    Findings, interface, is_link_local, outside, unique_names, whole,
};
pub use value::Value;
pub(super) use write::{addresses, object, span, values};
