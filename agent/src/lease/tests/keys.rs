//! Tests which datagrams are accepted during a rotation of the fleet's key.

use std::net::UdpSocket;

use lvsmesh_core::lease::wire::MAX_LEN;

use super::*;
use crate::fixtures::ReservedPort;
use crate::transport::lease_hmac::Authenticator;

#[test]
fn datagram_signed_with_a_retired_or_unknown_key_is_rejected() {
    let port = ReservedPort::new();
    let listen = port.address();
    let voter = Holder::start_on(listen);
    let [old, new] = [(1, 7), (2, 8)].map(|(id, fill)| LeaseKey { id, secret: [fill; 32] });
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let send_signed = |key: &LeaseKey| {
        let authenticator = Authenticator::new("blue", NodeId(2), 1, std::slice::from_ref(key));
        let mut buffer = [0; MAX_LEN];
        let message = Message::Nack { group: 0, epoch: 7, term: 8 };
        let length = authenticator.write_lease_message(&message, &mut buffer).unwrap();
        socket.send_to(&buffer[..length], listen).unwrap();
    };
    let counters = Arc::clone(&voter.handle.counters);
    let wait_for_counts = |accepted, refused| {
        let counts = || (counters.datagrams_received.get(), counters.auth_failures.get());
        wait_until(&format!("{accepted} heard, {refused} refused"), || {
            counts() == (accepted, refused)
        });
    };
    let set_keys = |keys: &[&LeaseKey]| {
        let keys = keys.iter().map(|&key| key.clone()).collect();
        voter.handle.inputs.send_command(LeaseCommand::Keys(keys));
    };
    send_signed(&old);
    wait_for_counts(1, 0);
    send_signed(&new);
    wait_for_counts(1, 1);
    set_keys(&[&old, &new]);
    send_signed(&new);
    send_signed(&old);
    wait_for_counts(3, 1);
    set_keys(&[&new]);
    send_signed(&old);
    wait_for_counts(3, 2);
    send_signed(&new);
    wait_for_counts(4, 2);
    voter.stop();
}
