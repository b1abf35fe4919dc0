//! The web UI's static files, and the path of the event stream that belongs to them.

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};

const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";

const PAGE: &str = include_str!("assets/page.html");
/// The path, content type and text of each file that the page loads.
const FILES: [(&str, &str, &str); 10] = [
    ("/page.css", STYLE, include_str!("assets/page.css")),
    ("/page.js", SCRIPT, include_str!("assets/page.js")),
    ("/details.js", SCRIPT, include_str!("assets/details.js")),
    ("/directors.js", SCRIPT, include_str!("assets/directors.js")),
    ("/summary.js", SCRIPT, include_str!("assets/summary.js")),
    ("/filter.js", SCRIPT, include_str!("assets/filter.js")),
    ("/servers.js", SCRIPT, include_str!("assets/servers.js")),
    ("/flow.js", SCRIPT, include_str!("assets/flow.js")),
    ("/time.js", SCRIPT, include_str!("assets/time.js")),
    ("/words.js", SCRIPT, include_str!("assets/words.js")),
];

/// Returns the path of the event stream, which changes with the agent's version and commit, and with these files.
///
/// The stream's format may therefore change in any release. A page of another build gets no data, and reloads itself
/// when it sees that the agent's page has another path. The path is a digest, because anybody may read the page.
pub(super) fn stream_path() -> String {
    let mut digest = Sha256::new();
    digest.update(lvsmesh_proto::version::build());
    digest.update(PAGE);
    for (_, _, text) in FILES {
        digest.update(text);
    }
    format!("/stream/{}", HEXLOWER.encode(&digest.finalize()[..8]))
}

pub(super) fn router<S: Clone + Send + Sync + 'static>() -> Router<S> {
    let page = PAGE.replace("{stream}", &stream_path());
    let mut router = Router::new().route("/", get(([(CONTENT_TYPE, HTML)], page)));
    for (path, content_type, text) in FILES {
        router = router.route(path, get(([(CONTENT_TYPE, content_type)], text)));
    }
    router
}
