//! Neighbour solicitations and advertisements. Input: an Ethernet frame, which is decoded as it is and with a correct
//! checksum.

#![no_main]

#[path = "common/checksum.rs"]
mod checksum;

use libfuzzer_sys::fuzz_target;
use lvsmesh_core::packet::arp::Mac;
use lvsmesh_core::packet::ndp::{
    ALL_NODES, Advertisement, DecodeError, Solicitation, SolicitationError, solicitation,
    solicited_node,
};

const OWN: Mac = [2, 0, 0, 0, 0, 1];
const ICMPV6: u8 = 58;
/// Offset of the ICMPv6 message in the frame.
const MESSAGE: usize = 54;

fuzz_target!(|frame: &[u8]| {
    check(frame, false);
    if let Some(frame) = with_checksum(frame) {
        check(&frame, true);
    }
});

fn with_checksum(frame: &[u8]) -> Option<Vec<u8>> {
    let length = usize::from(u16::from_be_bytes([*frame.get(18)?, *frame.get(19)?]));
    let mut message = frame.get(MESSAGE..MESSAGE + length)?.to_vec();
    message.get_mut(2..4)?.fill(0);
    let mut frame = frame.to_vec();
    let sum = checksum::pseudo(&frame[22..MESSAGE], ICMPV6, &message);
    frame[MESSAGE + 2..MESSAGE + 4].copy_from_slice(&sum);
    Some(frame)
}

fn check(frame: &[u8], checksum_is_correct: bool) {
    match Advertisement::decode(frame) {
        Ok(advert) => assert_eq!(Advertisement::decode(&advert.encode(OWN, ALL_NODES)), Ok(advert)),
        Err(error @ DecodeError::Checksum { .. }) => assert!(!checksum_is_correct, "{error}"),
        Err(_) => {}
    }
    match Solicitation::decode(frame) {
        Ok(asked) => {
            let group = solicited_node(asked.target);
            let encoded = solicitation(asked.mac, asked.source, group, asked.target);
            assert_eq!(Solicitation::decode(&encoded), Ok(asked));

            let answer = Advertisement::decode(&asked.answer(OWN, false)).expect("it decodes");
            assert_eq!((answer.target, answer.mac), (asked.target, OWN));
            assert_eq!(answer.solicited, !asked.source.is_unspecified());
        }
        Err(error @ SolicitationError::Checksum) => assert!(!checksum_is_correct, "{error}"),
        Err(_) => {}
    }
}
