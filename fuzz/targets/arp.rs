//! ARP. Input: an Ethernet frame.

#![no_main]

use libfuzzer_sys::fuzz_target;
use lvsmesh_core::packet::arp::{FRAME_LEN, Mac, Operation, Packet};

const OWN: Mac = [2, 0, 0, 0, 0, 1];

fuzz_target!(|frame: &[u8]| {
    let Ok(packet) = Packet::decode(frame) else { return };
    // The Ethernet addresses are not part of the packet.
    assert_eq!(packet.encode(OWN)[12..], frame[12..FRAME_LEN]);

    let Some(answer) = packet.answer(OWN) else { return };
    assert_eq!(answer[0] & 1, 0, "a reply goes to a group address");
    let reply = Packet::decode(&answer).expect("a reply decodes");
    assert_eq!(reply.operation, Operation::Reply);
    assert_eq!((reply.sender, reply.sender_mac, reply.target), (packet.target, OWN, packet.sender));
    assert_eq!(reply.answer(OWN), None, "a reply is answered");
});
