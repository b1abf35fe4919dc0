//! Generic code to read, write, validate and diff the values of a document.

mod change_summary_line;
mod compare;
mod default_values;
pub(super) mod keys;
pub(super) mod limits;
mod object_declarations;
mod read;
pub(super) mod scalars;
pub(super) mod simple_fields;
mod unparsed_paths;
mod validation_error;
mod validation_rules;
mod value;
mod write;

pub(super) use crate::model::Keywords;
pub(super) use change_summary_line::REAL_SERVER_PREFIX;
pub use change_summary_line::{Change, Detail, Effect};
pub(super) use compare::{
    Difference, diff_named_objects, format_list, list_clause, optional_clause,
};
pub(super) use default_values::{Literal, literal};
pub use object_declarations::{Key, Kind, Object};
pub use read::{At, Map, boolean, list, string};
pub(super) use read::{
    PLACEHOLDER_ADDRESS, address, duration, integer, network, non_empty, number, read_keyword,
    read_range, report_wrong_type, spelling_hint,
};
pub use validation_error::{Fault, Faults, FirstFaults, nearest};
pub(super) use validation_rules::{
    Findings, is_link_local, is_multiple_of, out_of_range_message, validate_interface_name,
    validate_unique_names,
};
pub use value::Value;
pub(super) use write::{write_addresses, write_duration, write_list, write_object};
