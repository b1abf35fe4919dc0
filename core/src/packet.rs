//! ARP and IPv6 neighbour discovery packets, test SYNs, and the Internet checksum.

pub mod arp;
pub mod ndp;
pub mod syn;

/// Computes the Internet checksum (RFC 1071) of the concatenated `parts`. Every part except the last must have an even
/// length. Returns 0 for data that contains a valid checksum.
#[must_use]
pub fn internet_checksum(parts: &[&[u8]]) -> u16 {
    let words = parts.iter().flat_map(|part| part.chunks(2));
    !words.fold(0_u16, |sum, word| {
        let word = u16::from_be_bytes([word[0], word.get(1).copied().unwrap_or(0)]);
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_adds_carries_and_pads_an_odd_byte() {
        // The example of RFC 1071 §3.
        assert_eq!(
            internet_checksum(&[&[0x00, 0x01, 0xf2, 0x03], &[0xf4, 0xf5, 0xf6, 0xf7]]),
            !0xddf2
        );
        assert_eq!(internet_checksum(&[&[0xff, 0xff, 0x01]]), !0x0100);
        assert_eq!(internet_checksum(&[&[0xff; 6]]), 0);
        assert_eq!(internet_checksum(&[]), 0xffff);
    }
}
