//! Recognizes a DNS answer that nearly fills its message. Consul drops the records that do not fit, over UDP and over
//! TCP, and sets the TC flag only with `enable_truncate`.

use hickory_resolver::lookup::Lookup;
use hickory_resolver::proto::serialize::binary::BinEncodable as _;

/// A record's compressed name, type, class, TTL and data length (RFC 1035 §4.1.3).
const MIN_RECORD_HEADER_LEN: usize = 12;

/// Leaves room for the header, the question and the records of one more instance in 4 KiB.
pub(super) const FULL_UDP_LEN: usize = 3_584;

/// Far below 64 KiB, because a compressed name can only point into the first 16 KiB.
pub(super) const FULL_TCP_LEN: usize = 48 << 10;

/// Returns the bytes that the answer's records take with the best compression. The resolver hides the actual size.
pub(super) fn records_len(answer: &Lookup) -> usize {
    let records = answer.message().all_sections();
    records.map(|it| MIN_RECORD_HEADER_LEN + it.data.to_bytes().map_or(0, |data| data.len())).sum()
}
