//! What `dns` checks ask for.

use crate::document::discovery::dns_name;
use crate::document::grammar::{Difference, Findings, Map, Words, string};
use crate::model::{Lookup, RecordType};

pub(crate) const RECORD: Words<RecordType> =
    Words { noun: "DNS record type", all: &RecordType::ALL, name: RecordType::name, planned: &[] };

pub(super) fn read(map: &mut Map<'_, '_>, default: Lookup) -> Lookup {
    Lookup {
        name: map.optional("name", string).unwrap_or(default.name),
        record: map.word("record", &RECORD).unwrap_or(default.record),
    }
}

pub(super) fn rules(path: &str, lookup: &Lookup, found: &mut Findings) {
    if lookup.name != "." {
        dns_name(&format!("{path}.name"), &lookup.name, found);
    }
}

pub(super) fn differences(old: &Lookup, new: &Lookup, difference: &mut Difference) {
    difference.field("check.name", &old.name, &new.name);
    difference.field("check.record", old.record.name(), new.record.name());
}
