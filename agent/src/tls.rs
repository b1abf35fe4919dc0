//! Mutual TLS between agents and with operators: credentials, verification, and the identity of the peer.

pub(crate) mod certificate_info;
pub(crate) mod credentials;
pub(crate) mod expiry;
pub(crate) mod fingerprint;
pub(crate) mod member_verifier;
pub(crate) mod peer_identity;
