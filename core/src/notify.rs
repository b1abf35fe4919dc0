//! What notifications say, and when they are sent.

pub mod batching;
pub mod hooks;
pub mod mail_text;
