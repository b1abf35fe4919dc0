//! Who may call what, and the credentials that the fleet issues.

pub(crate) mod authorization;
pub(crate) mod ca;
pub(crate) mod operator_certificates;
pub(crate) mod roleless_operators;
pub(crate) mod tokens;
