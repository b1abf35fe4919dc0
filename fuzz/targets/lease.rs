//! Lease datagrams. Input: a datagram. The parser's caller verifies the HMAC, so any HMAC is accepted here.

#![no_main]

use libfuzzer_sys::fuzz_target;
use lvsmesh_core::lease::wire::{MAX_LEN, decode, encode, split};

fuzz_target!(|datagram: &[u8]| {
    let Ok((header, message)) = decode(datagram) else { return };
    // The encoding is canonical: an accepted datagram re-encodes to the same bytes.
    let mut buffer = [0; MAX_LEN];
    let length = encode(&header, &message, &mut buffer);
    let signed = |bytes| split(bytes).expect("a datagram has an authenticator").0;
    assert_eq!(signed(&buffer[..length]), signed(datagram));
});
