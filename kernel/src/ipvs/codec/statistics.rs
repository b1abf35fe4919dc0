//! Statistics of services and destinations (`ip_vs_genl_fill_stats`, `ip_vs_genl_fill_stats64` in
//! net/netfilter/ipvs/ip_vs_ctl.c).

use super::{Fields, Malformed, to_array};
use crate::ipvs::Statistics;

// IPVS_STATS_ATTR_*
const CONNS: u16 = 1;
const INPKTS: u16 = 2;
const OUTPKTS: u16 = 3;
const INBYTES: u16 = 4;
const OUTBYTES: u16 = 5;
const CPS: u16 = 6;
const INPPS: u16 = 7;
const OUTPPS: u16 = 8;
const INBPS: u16 = 9;
const OUTBPS: u16 = 10;

/// Decodes the statistics of a service or destination. Prefers the 64-bit attribute (Linux 4.1 and later) to the legacy
/// one, in which only the byte counters have 64 bits.
pub(super) fn decode(
    outer: &Fields<'_>,
    [(stats64, stats64_name), (stats, stats_name)]: [(u16, &str); 2],
) -> Result<Statistics, Malformed> {
    let (bytes, name) = match outer.get(stats64) {
        Some(bytes) => (bytes, stats64_name),
        None => (outer.require(stats, stats_name)?, stats_name),
    };
    let fields = Fields::parse(bytes, name)?;
    let read_counter = |kind, name| {
        let bytes = fields.require(kind, name)?;
        match bytes.len() {
            4 => Ok(u64::from(u32::from_ne_bytes(to_array(bytes, name)?))),
            _ => Ok(u64::from_ne_bytes(to_array(bytes, name)?)),
        }
    };
    Ok(Statistics {
        connections: read_counter(CONNS, "IPVS_STATS_ATTR_CONNS")?,
        packets_in: read_counter(INPKTS, "IPVS_STATS_ATTR_INPKTS")?,
        packets_out: read_counter(OUTPKTS, "IPVS_STATS_ATTR_OUTPKTS")?,
        bytes_in: read_counter(INBYTES, "IPVS_STATS_ATTR_INBYTES")?,
        bytes_out: read_counter(OUTBYTES, "IPVS_STATS_ATTR_OUTBYTES")?,
        connections_per_second: read_counter(CPS, "IPVS_STATS_ATTR_CPS")?,
        packets_in_per_second: read_counter(INPPS, "IPVS_STATS_ATTR_INPPS")?,
        packets_out_per_second: read_counter(OUTPPS, "IPVS_STATS_ATTR_OUTPPS")?,
        bytes_in_per_second: read_counter(INBPS, "IPVS_STATS_ATTR_INBPS")?,
        bytes_out_per_second: read_counter(OUTBPS, "IPVS_STATS_ATTR_OUTBPS")?,
    })
}

#[cfg(test)]
mod tests {
    use super::super::{Attributes, encode_attribute, encode_nested_attribute};
    use super::*;

    const KINDS: [(u16, &str); 2] = [(12, "STATS64"), (10, "STATS")];

    /// Encodes statistics whose values are `base` plus the attribute type. The types in `narrow` get 32 bits.
    fn encode_stats(kind: u16, base: u64, narrow: &[u16]) -> Attributes {
        let inner = (1..=10).map(|number: u16| {
            let value = base + u64::from(number);
            match narrow.contains(&number) {
                true => encode_attribute(number, &u32::try_from(value).unwrap().to_ne_bytes()),
                false => encode_attribute(number, &value.to_ne_bytes()),
            }
        });
        encode_nested_attribute(kind, inner.collect())
    }

    fn expected_statistics(base: u64) -> Statistics {
        Statistics {
            connections: base + 1,
            packets_in: base + 2,
            packets_out: base + 3,
            bytes_in: base + 4,
            bytes_out: base + 5,
            connections_per_second: base + 6,
            packets_in_per_second: base + 7,
            packets_out_per_second: base + 8,
            bytes_in_per_second: base + 9,
            bytes_out_per_second: base + 10,
        }
    }

    fn decode_attributes(attributes: &Attributes) -> Result<Statistics, Malformed> {
        decode(&Fields::parse(attributes.as_bytes(), "a test")?, KINDS)
    }

    #[test]
    fn stats64_is_preferred_to_legacy_stats() {
        let wide = encode_stats(12, u64::MAX / 2, &[]);
        let narrow = || encode_stats(10, 100, &[1, 2, 3, 6, 7, 8, 9, 10]);
        let both = [narrow(), wide].into_iter().collect();
        assert_eq!(decode_attributes(&both), Ok(expected_statistics(u64::MAX / 2)));
        assert_eq!(decode_attributes(&narrow()), Ok(expected_statistics(100)));
    }

    #[test]
    fn error_names_the_missing_attribute() {
        let missing = |name: &str| Err(Malformed(format!("{name} is missing")));
        assert_eq!(decode_attributes(&Attributes::new()), missing("STATS"));
        let empty = encode_nested_attribute(12, vec![]);
        assert_eq!(decode_attributes(&empty), missing("IPVS_STATS_ATTR_CONNS"));
    }
}
