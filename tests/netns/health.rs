//! Health checks.

mod checks;
mod silence;
mod storm;
mod suspects;
