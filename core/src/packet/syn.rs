//! The SYNs that test a real server.

use std::net::{IpAddr, SocketAddr};

use crate::model::Forwarding;

/// A TCP SYN that is sent straight to a real server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Syn {
    pub server: IpAddr,
    /// A VIP or the server's own address, with the service's port.
    pub to: SocketAddr,
}

impl Syn {
    /// Returns the forwarding method whose packets this one imitates.
    #[must_use]
    pub fn forwarding(self) -> Forwarding {
        if self.to.ip() == self.server { Forwarding::Nat } else { Forwarding::Dr }
    }
}
