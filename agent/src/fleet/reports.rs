//! What the nodes report about themselves, and what follows from their reports for the fleet.

pub(crate) mod connection_count;
pub(crate) mod director_differences;
pub(crate) mod disk_test;
pub(crate) mod failure_impact;
pub(crate) mod fitness_report;
pub(crate) mod fleet_service_health;
pub(crate) mod fleet_view;
pub(crate) mod member_interfaces;
pub mod member_report;
pub mod node_status;
pub(crate) mod route_announcement_status;
pub(crate) mod status_report_store;
pub(crate) mod status_reports;
pub(crate) mod trial_groups;
