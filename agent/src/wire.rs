//! How agents and operators reach each other, and how each proves who it is.

pub mod browsers;
pub mod channels;
pub mod client;
pub mod consul;
pub mod dial;
pub mod disk;
pub mod ending;
pub mod etcd;
pub mod incoming;
pub mod issuer;
pub mod local;
mod members;
pub mod peer;
pub mod public;
pub mod seal;
pub mod secrets;
pub mod shown;
pub mod stranger;
pub mod tasks;
pub mod tls;
pub mod token;
pub mod trailer;
pub mod web;
