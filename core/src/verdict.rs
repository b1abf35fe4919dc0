//! Judges whether clients are served. Nothing here decides who holds a VIP, or which real server gets traffic.

pub mod data_path;
pub mod service_health;
