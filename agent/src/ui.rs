//! The fleet's page: read-only, for browsers that `lvsctl open` has logged in. `docs/adr/0012-web-ui.md` says why its doors are as they are.
//!
//! | path | who | what |
//! |---|---|---|
//! | `/`, `/page.js` and what they name | anybody | The same for every fleet |
//! | `/login` | who has a token | Takes it, and gives a pass |
//! | `/stream` | who has a pass | The fleet, its traffic and what happens, as server-sent events |
//! | `/then?at=MS` | who has a pass | The fleet as it was |

mod access_control;
pub mod certificate;
mod event_stream;
mod listener;
pub(crate) mod login_link;
pub mod sessions;
mod view_model;

use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, Query, Request, State};
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, REFERRER_POLICY, RETRY_AFTER,
    SET_COOKIE, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use lvsmesh_kernel::clock::unix_ms;
use serde::Deserialize;

pub use access_control::WebUi;
use access_control::{PASS, Site};
pub use listener::{ListenError, UiListener};

use super::status::{self, traffic, watch};

/// Nothing but what this agent serves, and nothing that stands in the page itself.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
/// No token is longer.
const LONGEST_BODY: usize = 256;

const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";

/// From where a request comes.
#[derive(Clone, Copy, Debug)]
struct From(IpAddr);

fn router(ui: WebUi) -> Router {
    let status = watch::StatusCache::default();
    let figures = traffic::TrafficCache::new(status.clone());
    let site = Site { ui, status, figures };
    let file = |kind: &'static str, text: &'static str| get(([(CONTENT_TYPE, kind)], text));
    Router::new()
        .route("/stream", get(event_stream::follow))
        .route("/then", get(then))
        .route("/who", get(who))
        .route("/login", post(login))
        .route("/", file(HTML, include_str!("ui/assets/page.html")))
        .route("/page.css", file(STYLE, include_str!("ui/assets/page.css")))
        .route("/page.js", file(SCRIPT, include_str!("ui/assets/page.js")))
        .route("/flow.js", file(SCRIPT, include_str!("ui/assets/flow.js")))
        .route("/time.js", file(SCRIPT, include_str!("ui/assets/time.js")))
        .route("/words.js", file(SCRIPT, include_str!("ui/assets/words.js")))
        .route("/{icon}", get(icon))
        .layer(DefaultBodyLimit::max(LONGEST_BODY))
        .layer(from_fn_with_state(site.clone(), guard))
        .with_state(site)
}

/// Refuses whoever comes by a name that is not ours, and tells browsers what they may do with the answer.
async fn guard(State(site): State<Site>, request: Request, next: Next) -> Response {
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    // With TLS, a page of somebody else's that has its name point here fails at the certificate, and has no pass.
    if !site.ui.authenticated && !is_of_a_machine(host) {
        let said = "open the web UI by IP address, or by a host name without dots\n";
        return (StatusCode::MISDIRECTED_REQUEST, said).into_response();
    }
    let mut response = next.run(request).await;
    let headers: [(HeaderName, &str); 5] = [
        (CONTENT_SECURITY_POLICY, POLICY),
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

/// Whether nobody else can make a browser take that host for theirs: an address, or a name that is none of the public DNS.
fn is_of_a_machine(host: &str) -> bool {
    let bare = host.parse::<SocketAddr>().map(|at| at.ip()).ok();
    let bracketed = || host.strip_prefix('[')?.strip_suffix(']')?.parse::<IpAddr>().ok();
    if bare.or_else(|| host.parse().ok()).or_else(bracketed).is_some() {
        return true;
    }
    let name = host.split_once(':').map_or(host, |(name, _)| name);
    !name.is_empty() && !name.contains('.')
}

async fn who(State(site): State<Site>, headers: HeaderMap) -> Response {
    match site.visitor(&headers) {
        Some(visitor) => visitor.name.into_response(),
        None => StatusCode::UNAUTHORIZED.into_response(),
    }
}

async fn login(
    State(site): State<Site>,
    Extension(From(from)): Extension<From>,
    token: Bytes,
) -> Response {
    let Some(sessions) = &site.ui.sessions else { return StatusCode::NOT_FOUND.into_response() };
    let now = Instant::now();
    if let Err(wait) = site.ui.rate_limit.begin(from, now) {
        let seconds = wait.as_secs() + 1;
        let said = format!("Too many failed logins from this address. Try again in {seconds} s.");
        return (StatusCode::TOO_MANY_REQUESTS, [(RETRY_AFTER, seconds.to_string())], said)
            .into_response();
    }
    let visitor = std::str::from_utf8(&token).ok().and_then(|token| sessions.take(token, now));
    let Some(visitor) = visitor else {
        let said =
            "This login link was already used or has expired. Links are valid for ten minutes.";
        return (StatusCode::FORBIDDEN, said).into_response();
    };
    site.ui.rate_limit.forgive(from);
    tracing::info!(who = visitor.name, %from, "web UI login");
    let left = visitor.end_ms.saturating_sub(unix_ms()) / 1000;
    let pass = sessions.pass(&visitor);
    let cookie =
        format!("{PASS}={pass}; Path=/; Max-Age={left}; Secure; HttpOnly; SameSite=Strict");
    (StatusCode::NO_CONTENT, [(SET_COOKIE, cookie)]).into_response()
}

#[derive(Debug, Deserialize)]
struct Moment {
    /// In milliseconds since 1970.
    at: u64,
}

async fn then(
    State(site): State<Site>,
    headers: HeaderMap,
    Query(Moment { at }): Query<Moment>,
) -> Response {
    if site.visitor(&headers).is_none() {
        return StatusCode::UNAUTHORIZED.into_response();
    }
    let state = site.ui.fleet.applied_state();
    let Some(past) = state.as_of(at) else {
        return (StatusCode::NOT_FOUND, "No history is available for that time.").into_response();
    };
    let status = status::past_status(&state, &past, &site.ui.fleet.identity.name);
    let revision = past.state.history().summaries().next_back();
    Json(view_model::fleet(&status, revision, at)).into_response()
}

/// A disc whose colour says how the fleet is, for the browser's tab.
async fn icon(Path(name): Path<String>) -> Response {
    let colour = match name.as_str() {
        "good.svg" => "#2f8f5b",
        "odd.svg" => "#d58512",
        "bad.svg" => "#c9352b",
        "unknown.svg" => "#8a9299",
        _ => return StatusCode::NOT_FOUND.into_response(),
    };
    let disc = format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16"><circle cx="8" cy="8" r="7" fill="{colour}"/></svg>"#
    );
    ([(CONTENT_TYPE, "image/svg+xml")], disc).into_response()
}

// Names of earlier releases.
#[doc(hidden)]
pub use {ListenError as PageError, UiListener as Page};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_tls_only_names_that_nobody_else_can_have_are_answered() {
        let good = [
            "192.0.2.1:7403",
            "192.0.2.1",
            "[2001:db8::1]:7403",
            "[::1]",
            "lvs-1",
            "localhost:7403",
        ];
        let wrong = ["", "example.org", "192.0.2.1.example.org:7403", "lvs-1.example.org", ":7403"];
        assert_eq!(good.map(is_of_a_machine), [true; 6]);
        assert_eq!(wrong.map(is_of_a_machine), [false; 5]);
    }
}
