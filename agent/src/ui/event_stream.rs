//! The page's stream: the fleet whenever it differs, its traffic every two seconds, and what happens.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt as _, stream};
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1::StatusResponse;
use serde_json::Value;
use tokio::time::{Instant, sleep_until};

use super::access_control::Site;
use super::sessions::Session;
use super::view_model::{self, TimelineCursor};
use crate::status::{traffic, watch};

/// How often the fleet is looked at for whoever reads.
const INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn follow(State(site): State<Site>, headers: HeaderMap) -> Response {
    let Some(visitor) = site.visitor(&headers) else {
        return StatusCode::UNAUTHORIZED.into_response();
    };
    let stopping = site.ui.shutdown.clone().cancelled_owned();
    let now = Instant::now();
    let reader = Reader {
        site,
        visitor,
        seen: None,
        told: TimelineCursor::default(),
        next: now,
        figures: now,
        ready: VecDeque::new(),
    };
    let events = stream::unfold(reader, Reader::next);
    Sse::new(events.take_until(stopping)).into_response()
}

/// Somebody who reads the stream. One that is slow skips some.
struct Reader {
    site: Site,
    visitor: Session,
    seen: Option<StatusResponse>,
    told: TimelineCursor,
    /// When the fleet, and when its traffic is looked at again.
    next: Instant,
    figures: Instant,
    ready: VecDeque<(&'static str, Value)>,
}

impl Reader {
    /// `None`: they may look no more.
    async fn next(mut self) -> Option<(Result<Event, Infallible>, Self)> {
        loop {
            if let Some((name, data)) = self.ready.pop_front() {
                return Some((Ok(Event::default().event(name).data(data.to_string())), self));
            }
            sleep_until(self.next).await;
            if !self.site.may_look(&self.visitor) {
                return None;
            }
            self.next = Instant::now() + INTERVAL;
            self.look().await;
        }
    }

    async fn look(&mut self) {
        let ui = &self.site.ui;
        let status = self.site.status.get_or_refresh(&ui.fleet).await;
        let state = ui.fleet.applied_state();
        let telling = watch::without_volatile_fields(&status);
        if self.seen.as_ref() != Some(&telling) {
            let revision = state.history().summaries().next_back();
            self.ready.push_back(("fleet", view_model::fleet(&status, revision, unix_ms())));
            self.seen = Some(telling);
        }
        self.ready.extend(view_model::past(&state, &mut self.told).map(|past| ("past", past)));
        if Instant::now() >= self.figures {
            self.figures = Instant::now() + traffic::UPDATE_INTERVAL;
            let figures = self.site.figures.get_or_refresh(&ui.kernel).await;
            self.ready.push_back(("traffic", view_model::traffic(&figures)));
        }
    }
}
