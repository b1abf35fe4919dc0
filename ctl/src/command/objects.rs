//! Commands that edit one object of the document.

pub(crate) mod edit_object_fields;
pub(crate) mod fleet;
pub(crate) mod key_help;
pub(crate) mod pool;
pub(crate) mod realserver;
pub(crate) mod service;
pub(crate) mod vip;
