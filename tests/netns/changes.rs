//! Applying documents: validation, plans, rollback and drift.

mod ci_job;
mod client_effects;
mod consent;
mod documents;
mod drift;
mod file_encodings;
mod history;
mod lagging_director;
mod member_addresses;
mod parallel_edits;
mod plans;
mod removals;
mod restart;
mod rollout;
mod safe_changes;
mod schema;
mod trying;
mod used_addresses;
mod wrong_addresses;
