//! The formats of keepalived and ipvsadm: [`import`] turns them into a document, [`export`] does the reverse, and [`ipvsadm`] reads and prints IPVS tables.

pub mod agent_config;
pub mod export;
pub mod fuzzing;
pub mod import;
pub mod ipvsadm;
