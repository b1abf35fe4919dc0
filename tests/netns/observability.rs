//! Diagnostics, metrics, traces and the web UI.

mod bundle;
mod doctor;
mod failovers;
mod http1_scrapes;
mod incident;
mod otel_variables;
mod outages;
mod record;
mod snmp;
mod stalls;
mod trace;
mod watching;
mod web_ui;
mod web_ui_connection;
mod web_ui_long_lived;
mod web_ui_on_call;
mod web_ui_pair;
mod web_ui_past;
mod web_ui_servers;
mod web_ui_traffic;
