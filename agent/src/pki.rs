//! The built-in certificate authority: join tokens, issuing, renewal and rotation of certificates and lease keys.

pub mod anonymous_client;
pub mod ca_replacement;
pub mod handle;
pub mod issuer;
pub(crate) mod join_response;
pub mod join_token;
pub mod key_store;
pub mod lease_key_sync;
pub mod lease_keyring;
pub mod renewal;
pub mod rotation;
