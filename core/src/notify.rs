//! The content and timing of notifications.

pub mod batching;
pub mod hooks;
pub mod internal;
pub mod mail_text;
