//! Replicated state of the built-in CA: join tokens, operator certificates, and the rotation of the CA and of lease keys.

pub mod ca_rotation;
pub mod join_tokens;
pub mod lease_keys;
pub mod operators;
