//! Replicated state of the built-in CA: join tokens, operator certificates, and CA and lease key rotation.

pub mod ca_rotation;
pub mod join_tokens;
pub mod lease_keys;
pub mod operators;
pub mod pool_scope;
