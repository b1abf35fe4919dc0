//! Commands for credentials.

pub(crate) mod auth;
pub(crate) mod ca;
pub(crate) mod context;
pub(crate) mod login;
pub(crate) mod operator;
pub(crate) mod token;
