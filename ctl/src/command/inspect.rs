//! Commands that show what the fleet does, and why.

pub(crate) mod debug;
pub(crate) mod doctor;
pub(crate) mod events;
pub(crate) mod explain;
pub(crate) mod ipvs;
pub(crate) mod open_ui;
pub(crate) mod probe;
pub(crate) mod status;
pub(crate) mod top;
pub(crate) mod trace;
pub(crate) mod version;
pub(crate) mod watch;
