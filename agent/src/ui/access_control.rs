//! What the page's handlers need, and who may ask them.

use axum::http::HeaderMap;
use axum::http::header::COOKIE;
use lvsmesh_kernel::clock::unix_ms;
use tokio_util::sync::CancellationToken;

use super::sessions::Session;
use super::sessions::Sessions;
use crate::fleet::handle::FleetHandle;
use crate::status::ipvs_table::KernelReader;
use crate::status::{traffic, watch};
use crate::transport::rate_limit::RateLimiter;

/// Browsers send it back to this machine alone, over TLS alone.
pub(super) const PASS: &str = "__Host-lvsmesh";

/// What the web UI needs of the agent.
#[derive(Clone, Debug)]
pub struct WebUi {
    pub(crate) fleet: FleetHandle,
    pub(crate) kernel: KernelReader,
    /// `None`: this node does not serve the web UI.
    pub(crate) sessions: Option<Sessions>,
    /// Whether the fleet has certificates, and so browsers must log in.
    pub(crate) authenticated: bool,
    pub(crate) rate_limit: RateLimiter,
    pub(crate) shutdown: CancellationToken,
}

/// What the handlers need.
#[derive(Clone, Debug)]
pub(super) struct Site {
    pub(super) ui: WebUi,
    pub(super) status: watch::StatusCache,
    pub(super) figures: traffic::TrafficCache,
}

impl Site {
    /// Who asks; `None`: somebody who has to log in. Where there are no certificates, everybody may do everything.
    pub(super) fn visitor(&self, headers: &HeaderMap) -> Option<Session> {
        let Some(sessions) = &self.ui.sessions else { return Some(anybody()) };
        if !self.ui.authenticated {
            return Some(anybody());
        }
        let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
        let mut pairs =
            cookies.flat_map(|line| line.split(';')).filter_map(|it| it.split_once('='));
        let (_, pass) = pairs.find(|(name, _)| name.trim() == PASS)?;
        sessions.visitor(pass.trim()).filter(|visitor| self.may_look(visitor))
    }

    pub(super) fn may_look(&self, visitor: &Session) -> bool {
        visitor.may_look(&self.ui.fleet.applied_state(), unix_ms())
    }
}

fn anybody() -> Session {
    Session { name: String::new(), key: None, end_ms: u64::MAX }
}
