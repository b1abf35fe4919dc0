//! The query of a `dns` health check.

use crate::document::discovery::validate_dns_name;
use crate::document::grammar::{Difference, Findings, Map, string};
use crate::model::{Lookup, RecordType};

pub(super) fn read(map: &mut Map<'_, '_>, default: Lookup) -> Lookup {
    Lookup {
        name: map.optional("name", string).unwrap_or(default.name),
        record: map.optional_keyword("record", &RecordType::KEYWORDS).unwrap_or(default.record),
    }
}

pub(super) fn validate(path: &str, lookup: &Lookup, findings: &mut Findings) {
    if lookup.name != "." {
        validate_dns_name(&format!("{path}.name"), &lookup.name, findings);
    }
}

pub(super) fn diff(old: &Lookup, new: &Lookup, difference: &mut Difference) {
    difference.compare_field("check.name", &old.name, &new.name);
    difference.compare_field("check.record", old.record.name(), new.record.name());
}
