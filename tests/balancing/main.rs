//! Tests of the reference deployment on a kernel with IPVS: the host's, or Debian's stock kernel in the virtual machine
//! of `tests/vm/boot`.
//!
//! Every test has `ipvs_` in its path, so that `tests/run` runs it only on a kernel with IPVS.

mod ipvs_checks;
mod ipvs_ci_job;
mod ipvs_clients;
mod ipvs_combined;
mod ipvs_connection_survival;
mod ipvs_conntrack;
mod ipvs_copy;
mod ipvs_defaults;
mod ipvs_degraded;
mod ipvs_deployments;
mod ipvs_differential;
mod ipvs_discovery;
mod ipvs_doctor;
mod ipvs_drain;
mod ipvs_exclusion;
mod ipvs_explain;
mod ipvs_failover;
mod ipvs_failover_sets;
mod ipvs_import;
mod ipvs_instance;
mod ipvs_managers;
mod ipvs_manual;
mod ipvs_modes;
mod ipvs_moved_address;
mod ipvs_pair_discovery;
mod ipvs_paths;
mod ipvs_plans;
mod ipvs_readme;
mod ipvs_reboot;
mod ipvs_removals;
mod ipvs_repair;
mod ipvs_routed;
mod ipvs_snmp;
mod ipvs_suspects;
mod ipvs_sync;
mod ipvs_table;
mod ipvs_teams;
mod ipvs_trial;
mod ipvs_upgrade;
mod ipvs_views;
mod ipvs_walkthrough;
mod ipvs_year;
#[path = "../tidy/manual/markdown.rs"]
mod markdown;
