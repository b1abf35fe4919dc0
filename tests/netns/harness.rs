//! The test lab and the test runner.

mod machines;
mod verdict;
