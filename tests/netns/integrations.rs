//! Service discovery, publishing, notifications and notify scripts.

mod deployed;
mod discovery;
mod notices;
mod notifications;
mod publishing;
