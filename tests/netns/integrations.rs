//! Service discovery, publishing, notifications and notify scripts.

mod deployed;
mod discovery;
mod notifications;
mod notify_hooks;
mod publishing;
