//! Shared state and access control for the web UI's handlers.

use axum::http::HeaderMap;
use axum::http::header::COOKIE;
use lvsmesh_kernel::clock::unix_ms;
use tokio_util::sync::CancellationToken;

use super::sessions::{COOKIE_PREFIX, Session, Sessions};
use crate::fleet::handle::FleetHandle;
use crate::health::last_checks::LastChecks;
use crate::status::ipvs_table::KernelReader;
use crate::status::watch_limit::WatchLimit;
use crate::status::{traffic, watch};
use crate::transport::rate_limit::RateLimiter;

/// The agent's handles that the web UI uses.
#[derive(Clone, Debug)]
pub(crate) struct WebUi {
    pub(crate) fleet: FleetHandle,
    pub(crate) kernel: KernelReader,
    pub(crate) last_checks: LastChecks,
    /// `None` if this node does not serve the web UI.
    pub(crate) sessions: Option<Sessions>,
    /// Whether browsers must log in, which is the case if the fleet uses TLS.
    pub(crate) requires_login: bool,
    pub(crate) login_rate_limiter: RateLimiter,
    pub(crate) shutdown: CancellationToken,
}

/// State shared by the HTTP handlers.
#[derive(Clone, Debug)]
pub(super) struct UiState {
    pub(super) ui: WebUi,
    pub(super) status_cache: watch::StatusCache,
    pub(super) traffic_cache: traffic::TrafficCache,
    pub(super) watch_limit: WatchLimit,
}

impl UiState {
    /// Returns the request's session, or `None` if the client must log in. Without TLS, every client has access.
    pub(super) fn authenticate(&self, headers: &HeaderMap) -> Option<Session> {
        let Some(sessions) = &self.ui.sessions else { return Some(anonymous_session()) };
        if !self.ui.requires_login {
            return Some(anonymous_session());
        }
        let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
        let pairs = cookies.flat_map(|line| line.split(';')).filter_map(|it| it.split_once('='));
        // The signature identifies this node's cookie, so a session outlasts a change of the cookie's name.
        pairs
            .filter(|(name, _)| name.trim().starts_with(COOKIE_PREFIX))
            .filter_map(|(_, value)| sessions.verify_cookie(value.trim()))
            .find(|session| self.is_session_valid(session))
    }

    pub(super) fn is_session_valid(&self, session: &Session) -> bool {
        session.is_valid(&self.ui.fleet.applied_state(), unix_ms())
    }
}

fn anonymous_session() -> Session {
    Session { name: String::new(), key: None, end_ms: u64::MAX }
}
