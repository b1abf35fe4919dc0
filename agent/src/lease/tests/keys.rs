//! Whose datagrams count while the fleet's key is replaced.

use std::net::UdpSocket;

use lvsmesh_core::lease::wire::MAX_LEN;

use super::*;
use crate::fixtures::ReservedPort;
use crate::transport::lease_hmac::Authenticator;

#[test]
fn nothing_counts_that_was_sealed_with_a_key_retired_before_it_came() {
    let port = ReservedPort::new();
    let listen = port.address();
    let voter = Holder::listening(listen);
    let [old, new] = [(1, 7), (2, 8)].map(|(id, fill)| LeaseKey { id, secret: [fill; 32] });
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let say = |key: &LeaseKey| {
        let seal = Authenticator::new("blue", NodeId(2), 1, std::slice::from_ref(key));
        let mut buffer = [0; MAX_LEN];
        let message = Message::Nack { group: 0, epoch: 7, term: 8 };
        let length = seal.write(&message, &mut buffer).unwrap();
        socket.send_to(&buffer[..length], listen).unwrap();
    };
    let counters = Arc::clone(&voter.handle.counters);
    let counted = |heard, refused| {
        let now = || (counters.datagrams_received.get(), counters.auth_failures.get());
        wait_until(&format!("{heard} heard, {refused} refused"), || now() == (heard, refused));
    };
    let order = |keys: &[&LeaseKey]| {
        let keys = keys.iter().map(|&key| key.clone()).collect();
        voter.handle.inputs.order(Order::Keys(keys));
    };
    say(&old);
    counted(1, 0);
    say(&new);
    counted(1, 1);
    order(&[&old, &new]);
    say(&new);
    say(&old);
    counted(3, 1);
    order(&[&new]);
    say(&old);
    counted(3, 2);
    say(&new);
    counted(4, 2);
    voter.stop();
}
