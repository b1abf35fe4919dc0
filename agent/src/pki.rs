//! The built-in certificate authority: join tokens, issuing, renewal and rotation of certificates and lease keys.

pub mod anonymous_client;
pub(crate) mod ca_replacement;
pub(crate) mod handle;
pub(crate) mod issuer;
pub(crate) mod join_response;
pub mod join_token;
pub(crate) mod key_store;
pub(crate) mod lease_key_sync;
pub(crate) mod lease_keyring;
pub(crate) mod renewal;
pub(crate) mod rotation;
