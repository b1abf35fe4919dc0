//! Limits the watches of each identity, so that a client that leaks them cannot exhaust the agent's memory.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::{Stream, StreamExt as _};
use tonic::Request;

use crate::fleet::calls::call_error::CallError;
use crate::tls::peer_identity::Caller;

const MAX_WATCHES: usize = 1024;

/// Counts the open watches of each identity. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct WatchLimit(Arc<Mutex<BTreeMap<String, usize>>>);

impl WatchLimit {
    /// Counts `stream` as a watch of the request's caller until it is dropped.
    pub(crate) fn admit_call<T, S: Stream>(
        &self,
        request: &Request<T>,
        stream: S,
    ) -> Result<impl Stream<Item = S::Item> + use<T, S>, CallError> {
        let who = match request.extensions().get::<Caller>() {
            Some(Caller::Certified(peer)) => peer.to_string(),
            Some(Caller::Local(node)) => format!("local/{node}"),
            Some(Caller::Stranger | Caller::Unverified) | None => {
                request.remote_addr().map_or_else(|| "unknown".to_owned(), |it| it.ip().to_string())
            }
        };
        self.admit(who, stream)
    }

    /// Counts `stream` as a watch of `who` until it is dropped.
    pub(crate) fn admit<S: Stream>(
        &self,
        who: String,
        stream: S,
    ) -> Result<impl Stream<Item = S::Item> + use<S>, CallError> {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let count = counts.entry(who.clone()).or_default();
        if *count == MAX_WATCHES {
            return Err(CallError::TooManyWatches { who, limit: MAX_WATCHES });
        }
        *count += 1;
        let watch = OpenWatch { limit: self.clone(), who };
        Ok(stream.inspect(move |_| {
            let _owned_by_the_stream = &watch;
        }))
    }
}

struct OpenWatch {
    limit: WatchLimit,
    who: String,
}

impl Drop for OpenWatch {
    fn drop(&mut self) {
        let mut counts = self.limit.0.lock().unwrap_or_else(PoisonError::into_inner);
        match counts.get_mut(&self.who) {
            Some(count @ 2..) => *count -= 1,
            Some(_) | None => _ = counts.remove(&self.who),
        }
    }
}
