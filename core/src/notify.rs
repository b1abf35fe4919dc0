//! The content and timing of notifications.

pub mod batching;
pub mod hooks;
pub mod mail_text;
pub mod missing_holder;

pub use hooks::down_at_stop::{notices_at_stop, start_as_down};
