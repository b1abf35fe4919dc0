//! Items that only this workspace uses. They may change in any release.

pub mod scripts;
pub mod shell;
