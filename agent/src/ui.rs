//! The read-only web UI. Browsers log in with a link from `lvsctl open`. `docs/adr/0012-web-ui.md` explains the access
//! control.
//!
//! | path | requires | response |
//! |---|---|---|
//! | `/`, `/page.js` and other assets | nothing | Static files, the same for every fleet |
//! | `/login` | a login token | Consumes the token and sets a session cookie |
//! | `/stream/BUILD` | a session cookie | Fleet status, traffic and events, as server-sent events. `/` has the path |
//! | `/then?at=MS` | a session cookie | What was recorded about a past time |
//! | `/checks?pool=NAME&server=ADDRESS:PORT` | a session cookie | The latest results of a real server's health checks |

mod access_control;
mod assets;
pub(crate) mod certificate;
mod check_results;
mod downtime;
mod event_stream;
mod listener;
pub(crate) mod login_link;
mod past_view;
pub(crate) mod sessions;
mod view_model;

use std::net::{IpAddr, SocketAddr};
use std::time::Instant;
pub use view_model::fleet_json;

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Query, Request, State};
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, HOST, REFERRER_POLICY, RETRY_AFTER, SET_COOKIE,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use lvsmesh_kernel::clock::unix_ms;
use serde::Deserialize;

use access_control::UiState;
pub(crate) use access_control::WebUi;
pub(crate) use listener::serve;

use super::status::watch_limit::WatchLimit;
use super::status::{traffic, watch};

/// Content Security Policy: only resources from this agent, no inline scripts or styles, and only inline images.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
/// Maximum request body size, enough for any login token.
const MAX_BODY_LEN: usize = 256;

/// The source address of a request.
#[derive(Clone, Copy, Debug)]
struct ClientAddress(IpAddr);

fn router(ui: WebUi) -> Router {
    let status_cache = watch::StatusCache::default();
    let traffic_cache = traffic::TrafficCache::new(status_cache.clone());
    let ui_state = UiState { ui, status_cache, traffic_cache, watch_limit: WatchLimit::default() };
    Router::new()
        .route(&assets::stream_path(), get(event_stream::get_event_stream))
        .route("/then", get(get_past_status))
        .route("/checks", get(check_results::get_check_results))
        .route("/who", get(get_current_user))
        .route("/login", post(login))
        .merge(assets::router())
        .layer(DefaultBodyLimit::max(MAX_BODY_LEN))
        .layer(from_fn_with_state(ui_state.clone(), security_middleware))
        .with_state(ui_state)
}

/// Middleware that rejects foreign `Host` headers, against DNS rebinding, and adds the security headers.
async fn security_middleware(
    State(ui_state): State<UiState>,
    request: Request,
    next: Next,
) -> Response {
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    // With TLS the check is unnecessary: a foreign site that points its name here fails certificate verification and
    // has no session cookie.
    if !ui_state.ui.requires_login && !is_ip_or_dotless_host(host) {
        let message = "open the web UI by IP address, or by a host name without dots\n";
        return (StatusCode::MISDIRECTED_REQUEST, message).into_response();
    }
    if let Some(listener::Authenticated(connection)) = request.extensions().get()
        && ui_state.authenticate(request.headers()).is_some()
    {
        connection.notify_one();
    }
    let mut response = next.run(request).await;
    let headers: [(HeaderName, &str); 5] = [
        (CONTENT_SECURITY_POLICY, CSP),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
        (CACHE_CONTROL, "no-store"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    ];
    for (name, value) in headers {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Whether `host` is an IP address or a name without dots. A third party cannot control either through public DNS.
fn is_ip_or_dotless_host(host: &str) -> bool {
    let socket_ip = host.parse::<SocketAddr>().map(|address| address.ip()).ok();
    let bracketed = || host.strip_circumfix('[', ']')?.parse::<IpAddr>().ok();
    if socket_ip.or_else(|| host.parse().ok()).or_else(bracketed).is_some() {
        return true;
    }
    let name = host.split_once(':').map_or(host, |(name, _)| name);
    !name.is_empty() && !name.contains('.')
}

async fn get_current_user(State(ui_state): State<UiState>, headers: HeaderMap) -> Response {
    match ui_state.authenticate(&headers) {
        Some(session) => session.name.into_response(),
        None => StatusCode::UNAUTHORIZED.into_response(),
    }
}

async fn login(
    State(ui_state): State<UiState>,
    Extension(ClientAddress(from)): Extension<ClientAddress>,
    token: Bytes,
) -> Response {
    let Some(sessions) = &ui_state.ui.sessions else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let now = Instant::now();
    if let Err(wait) = ui_state.ui.login_rate_limiter.begin(from, now) {
        let seconds = wait.as_secs() + 1;
        let message =
            format!("Too many failed logins from this address. Try again in {seconds} s.");
        return (StatusCode::TOO_MANY_REQUESTS, [(RETRY_AFTER, seconds.to_string())], message)
            .into_response();
    }
    let session =
        std::str::from_utf8(&token).ok().and_then(|token| sessions.redeem_login_token(token, now));
    let Some(session) = session else {
        let message =
            "This login link was already used or has expired. Links are valid for ten minutes.";
        return (StatusCode::FORBIDDEN, message).into_response();
    };
    ui_state.ui.login_rate_limiter.forgive(from);
    tracing::info!(who = session.name, %from, "web UI login");
    let max_age_secs = session.end_ms.saturating_sub(unix_ms()) / 1000;
    let cookie_name = sessions.cookie_name();
    let cookie_value = sessions.sign_cookie(&session);
    let cookie = format!(
        "{cookie_name}={cookie_value}; Path=/; Max-Age={max_age_secs}; Secure; HttpOnly; SameSite=Strict"
    );
    (StatusCode::NO_CONTENT, [(SET_COOKIE, cookie)]).into_response()
}

#[derive(Debug, Deserialize)]
struct PastStatusQuery {
    /// Unix milliseconds.
    at: u64,
}

async fn get_past_status(
    State(ui_state): State<UiState>,
    headers: HeaderMap,
    Query(PastStatusQuery { at }): Query<PastStatusQuery>,
) -> Response {
    if ui_state.authenticate(&headers).is_none() {
        return StatusCode::UNAUTHORIZED.into_response();
    }
    // A holder without a quorum records events only in the state that it serves.
    let state = ui_state.ui.fleet.serving.state();
    let Some(past) = state.as_of(at) else {
        return (StatusCode::NOT_FOUND, "No history is available for that time.").into_response();
    };
    Json(past_view::past_json(&past, &ui_state.ui.fleet.identity.name, at)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ip_addresses_and_dotless_names_pass_the_host_check() {
        let accepted = [
            "192.0.2.1:7403",
            "192.0.2.1",
            "[2001:db8::1]:7403",
            "[::1]",
            "lvs-1",
            "localhost:7403",
        ];
        let rejected =
            ["", "example.org", "192.0.2.1.example.org:7403", "lvs-1.example.org", ":7403"];
        assert_eq!(accepted.map(is_ip_or_dotless_host), [true; 6]);
        assert_eq!(rejected.map(is_ip_or_dotless_host), [false; 5]);
    }
}
