//! Service discovery, publishing, notifications and notify scripts.

mod deployed;
mod discovery;
mod missing_holder;
mod notifications;
mod notify_hooks;
mod publishing;
