//! Certificates, authentication and secrets.

mod anonymous;
mod certificates;
mod identity;
mod secrets;
