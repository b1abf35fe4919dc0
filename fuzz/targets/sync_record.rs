//! The records of IPVS sync daemons. Input: a datagram, which is also decoded as the records of a batch between agents.

#![no_main]

use libfuzzer_sys::fuzz_target;
use lvsmesh_core::connection_copy::{Record, decode_message, decode_records, encode_messages};

fuzz_target!(|datagram: &[u8]| {
    check(datagram);
    if let Ok(records) = decode_message(datagram) {
        check(records);
    }
});

/// What the agent accepts must reach the kernel unchanged, in well-formed messages.
fn check(encoded: &[u8]) {
    let records: Vec<Record> = decode_records(encoded).flatten().collect();
    let mut injected = Vec::new();
    for message in encode_messages(&records) {
        let part = decode_records(decode_message(&message).expect("the header is right"));
        injected.extend(part.map(|record| record.expect("it decodes")));
    }
    assert_eq!(injected, records);
}
