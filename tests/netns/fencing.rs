//! A former holder stops answering for the VIPs.

mod gate;
mod guard;
mod responder;
mod watcher;
