//! The web UI's server-sent events: fleet status on every change, traffic every two seconds, and timeline entries.

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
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

use super::access_control::UiState;
use super::sessions::Session;
use super::view_model::{self, TimelineCursor};
use crate::status::{traffic, watch};

/// Interval at which each stream checks the fleet status.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn get_event_stream(
    State(ui_state): State<UiState>,
    headers: HeaderMap,
) -> Response {
    let Some(session) = ui_state.authenticate(&headers) else {
        return StatusCode::UNAUTHORIZED.into_response();
    };
    let stopping = ui_state.ui.shutdown.clone().cancelled_owned();
    let watch_limit = ui_state.watch_limit.clone();
    let who = session.name.clone();
    let now = Instant::now();
    let subscriber = Subscriber {
        ui_state,
        session,
        last_status: None,
        sent_services: SentServices::default(),
        last_rollback_unix_ms: 0,
        timeline_cursor: TimelineCursor::default(),
        next_poll_at: now,
        next_traffic_at: now,
        pending_events: VecDeque::new(),
    };
    let events = stream::unfold(subscriber, Subscriber::next_event);
    match watch_limit.admit(who, events.take_until(stopping)) {
        Ok(events) => Sse::new(events).into_response(),
        Err(_) => StatusCode::TOO_MANY_REQUESTS.into_response(),
    }
}

/// Amount by which the deadline of a rollback may differ between two reads of the same timer.
const DEADLINE_TOLERANCE_MS: u64 = 2000;

/// State of one client's stream. A slow client skips intermediate updates.
struct Subscriber {
    ui_state: UiState,
    session: Session,
    /// The stable part of the status that was sent last.
    last_status: Option<Arc<StatusResponse>>,
    sent_services: SentServices,
    /// The deadline of the pending rollback in that status, or 0.
    last_rollback_unix_ms: u64,
    timeline_cursor: TimelineCursor,
    next_poll_at: Instant,
    next_traffic_at: Instant,
    pending_events: VecDeque<(&'static str, Value)>,
}

impl Subscriber {
    /// Waits for the next event. Returns `None` once the session has expired or was revoked.
    async fn next_event(mut self) -> Option<(Result<Event, Infallible>, Self)> {
        loop {
            if let Some((name, data)) = self.pending_events.pop_front() {
                return Some((Ok(Event::default().event(name).data(data.to_string())), self));
            }
            sleep_until(self.next_poll_at).await;
            if !self.ui_state.is_session_valid(&self.session) {
                return None;
            }
            self.next_poll_at = Instant::now() + POLL_INTERVAL;
            self.queue_updates().await;
        }
    }

    async fn queue_updates(&mut self) {
        let UiState { ui, status_cache, traffic_cache, .. } = &self.ui_state;
        let is_traffic_due = Instant::now() >= self.next_traffic_at;
        if is_traffic_due {
            self.next_traffic_at = Instant::now() + traffic::UPDATE_INTERVAL;
        }
        // Both wait for an unreachable director. In sequence, that could be long enough for the page to report no data.
        let (cached, rates) = tokio::join!(status_cache.get_or_refresh(&ui.fleet), async {
            if is_traffic_due { Some(traffic_cache.get_or_refresh(&ui.kernel).await) } else { None }
        });
        let state = ui.fleet.applied_state();
        let watch::CachedStatus { status, stable, .. } = cached;
        let is_unchanged = self.last_status.as_ref().is_some_and(|it| Arc::ptr_eq(it, &stable));
        // Applying the same document again restarts the timer, and changes nothing else.
        let rollback_unix_ms = status.trial.as_ref().map_or(0, |it| it.end_unix_ms);
        let is_rescheduled =
            rollback_unix_ms.abs_diff(self.last_rollback_unix_ms) > DEADLINE_TOLERANCE_MS;
        if is_rescheduled || !is_unchanged {
            self.last_rollback_unix_ms = rollback_unix_ms;
            let revision = state.history().summaries().next_back();
            let mut fleet = view_model::fleet_json(&status, revision, unix_ms());
            view_model::add_pending_revisions(&mut fleet, &status, state.history());
            // A holder without a quorum records events only in the state that it serves.
            view_model::add_pool_details(&mut fleet, &status, &ui.fleet.serving.state());
            self.sent_services.omit_unchanged(&mut fleet);
            self.pending_events.push_back(("fleet", fleet));
            self.last_status = Some(stable);
        }
        // Read after `state`, so that an event that is committed in between is not listed twice.
        let uncommitted = ui.fleet.uncommitted_events();
        let timeline = view_model::timeline_json(&state, uncommitted, &mut self.timeline_cursor);
        self.pending_events.extend(timeline.map(|past| ("past", past)));
        if let Some(rates) = rates {
            self.pending_events.push_back(("traffic", view_model::traffic_json(&rates)));
        }
    }
}

/// A hash of each service that the browser has, by name.
#[derive(Default)]
struct SentServices {
    hashes: HashMap<String, u64>,
    hasher: RandomState,
}

impl SentServices {
    /// Replaces each service of `fleet` that the previous message had in the same form with its name.
    fn omit_unchanged(&mut self, fleet: &mut Value) {
        let previous = std::mem::take(&mut self.hashes);
        for service in fleet["services"].as_array_mut().into_iter().flatten() {
            let name = service["name"].as_str().unwrap_or_default().to_owned();
            let hash = self.hasher.hash_one(&*service);
            if previous.get(&name) == Some(&hash) {
                *service = name.as_str().into();
            }
            self.hashes.insert(name, hash);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn service_is_sent_again_only_if_the_previous_message_had_it_in_another_form_or_not_at_all() {
        let mut sent = SentServices::default();
        let mut send = |services: Value| {
            let mut fleet = json!({ "services": services });
            sent.omit_unchanged(&mut fleet);
            fleet["services"].take()
        };
        let service = |name, ready| json!({ "name": name, "ready": ready });
        let both = json!([service("dns", 2), service("web", 2)]);
        assert_eq!(send(both.clone()), both);
        assert_eq!(
            send(json!([service("dns", 1), service("web", 2)])),
            json!([service("dns", 1), "web"])
        );
        assert_eq!(send(json!([service("web", 2)])), json!(["web"]));
        assert_eq!(send(both), json!([service("dns", 2), "web"]));
    }
}
