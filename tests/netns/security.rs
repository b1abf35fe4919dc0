//! Certificates, authentication and secrets.

mod certificates;
mod identity;
mod secrets;
