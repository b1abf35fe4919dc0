//! A former holder stops answering for the VIPs.

mod egress_filter;
mod guard;
mod prefix;
mod responder;
mod tcx;
mod watcher;
