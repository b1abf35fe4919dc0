//! The test lab and the test runner.

mod install;
mod machines;
mod verdict;
