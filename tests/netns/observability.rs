//! Diagnostics, metrics, traces and the web UI.

mod bundle;
mod doctor;
mod page;
mod page_traffic;
mod trace;
mod watching;
