//! The Internet checksum (RFC 1071), implemented independently of the code under test.

/// Returns the checksum of a message whose checksum field is zero.
pub fn plain(message: &[u8]) -> [u8; 2] {
    let word =
        |pair: &[u8]| u64::from(u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]));
    let mut sum: u64 = message.chunks(2).map(word).sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    (!(sum as u16)).to_be_bytes()
}

/// Returns the checksum including an IPv4 or IPv6 pseudo-header. `addresses` is the source followed by the destination.
pub fn pseudo(addresses: &[u8], protocol: u8, message: &[u8]) -> [u8; 2] {
    let length = (message.len() as u32).to_be_bytes();
    plain(&[addresses, &length, &[0, protocol], message].concat())
}
