//! Applying documents: validation, plans, rollback and drift.

mod documents;
mod drift;
mod forms;
mod plans;
mod quiet;
mod safe_changes;
mod schema;
