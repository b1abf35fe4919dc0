//! Mutual TLS between agents and with operators: credentials, verification, and the identity of the peer.

pub mod certificate_info;
pub mod credentials;
pub mod expiry;
pub mod fingerprint;
pub(crate) mod member_verifier;
pub mod peer_identity;
