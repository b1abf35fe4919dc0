//! Support for the keepalived and ipvsadm formats. [`import`] converts them to a document, [`export`] does the reverse,
//! and [`ipvsadm`] parses and prints IPVS tables. `snmp` presents a director's state as keepalived's MIB.

pub mod agent_config;
pub mod export;
pub mod fuzzing;
pub mod import;
pub mod ipvsadm;
pub mod snmp;
