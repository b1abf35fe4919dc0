//! The content and timing of notifications.

pub mod batching;
pub mod hooks;
pub mod mail_text;
