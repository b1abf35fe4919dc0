//! The path on which gRPC reaches each member, and the closing of its connections when that path changes (ADR 0018).

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lvsmesh_core::fleet::peer_paths::VerifiedSpare;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::closable::Closable;
use super::trailers;

/// Marks a call on a spare path. Its value is the callee's incarnation, or [`ANY_INCARNATION`].
pub(super) const SPARE_HEADER: &str = "lvsmesh-spare";
/// For the test that finds out the incarnation.
pub(super) const ANY_INCARNATION: u64 = 0;

/// One choice of a path. It never changes: it is closed and replaced.
#[derive(Debug, Default)]
pub(super) struct Route {
    /// `None` for the registered path.
    pub(super) spare: Option<VerifiedSpare>,
    pub(super) closed: CancellationToken,
}

impl Route {
    /// Makes `stream` fail as soon as this route is closed.
    pub(super) fn bind<T>(&self, stream: T) -> Closable<T> {
        Closable::new(stream, self.closed.clone().cancelled_owned(), route_closed_error)
    }
}

/// The current route for each registered gRPC address. All clones share one table.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerRoutes(Arc<Mutex<BTreeMap<SocketAddr, Arc<Route>>>>);

impl PeerRoutes {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, Arc<Route>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn current(&self, registered: SocketAddr) -> Arc<Route> {
        Arc::clone(self.lock().entry(registered).or_default())
    }

    /// Whether the registered path to that address is known to be down.
    pub(crate) fn uses_spare(&self, registered: SocketAddr) -> bool {
        self.lock().get(&registered).is_some_and(|route| route.spare.is_some())
    }

    /// Makes exactly these addresses use their spares, and closes the connections to those whose route changes.
    pub(crate) fn set_spares(&self, spares: &BTreeMap<SocketAddr, VerifiedSpare>) {
        let mut routes = self.lock();
        let changed = routes.extract_if(.., |address, it| it.spare.as_ref() != spares.get(address));
        changed.for_each(|(_, route)| route.closed.cancel());
        for (address, spare) in spares {
            let route = || Arc::new(Route { spare: Some(*spare), ..Route::default() });
            routes.entry(*address).or_insert_with(route);
        }
    }

    /// Forgets the registered routes that no channel uses.
    pub(super) fn forget_unused(&self) {
        self.lock().retain(|_, route| route.spare.is_some() || Arc::strong_count(route) > 1);
    }
}

/// Rejects a call on a spare path that is meant for another process. `own_incarnation` is `None` if this machine does
/// not answer on spares.
pub(crate) fn check_spare_call(
    metadata: &MetadataMap,
    own_incarnation: impl FnOnce() -> Option<u64>,
) -> Result<(), Status> {
    let Some(named) = metadata.get(SPARE_HEADER) else { return Ok(()) };
    let named = named.to_str().ok().and_then(|text| text.parse().ok());
    if own_incarnation().is_some_and(|own| [Some(own), Some(ANY_INCARNATION)].contains(&named)) {
        return Ok(());
    }
    let mut status = Status::unavailable("another agent was expected on this spare path");
    let reason = tonic::metadata::MetadataValue::from_static(trailers::WRONG_NODE);
    status.metadata_mut().insert(trailers::REASON, reason);
    Err(status)
}

pub(super) fn route_closed_error() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the path to this member has changed")
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn connection_is_closed_when_its_route_changes_and_only_then() {
        let (routes, [first, second]) =
            (PeerRoutes::default(), [1, 2].map(|it| ([10, 0, 0, it], 7400).into()));
        let spare = VerifiedSpare { address: [192, 0, 2, 1].into(), incarnation: 7 };
        let (registered, other) = (routes.current(first), routes.current(second));
        let (stream, _peer) = tokio::io::duplex(1);
        let mut connection = registered.bind(stream);
        let change = async { routes.set_spares(&[(first, spare)].into()) };
        let (read, ()) = tokio::join!(biased; connection.read_u8(), change);
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);

        let chosen = routes.current(first);
        routes.set_spares(&[(first, spare)].into());
        assert!(routes.uses_spare(first) && !chosen.closed.is_cancelled());
        routes.set_spares(&BTreeMap::new());
        assert!(chosen.closed.is_cancelled() && !other.closed.is_cancelled());
    }

    #[test]
    fn call_on_a_spare_is_accepted_only_by_the_incarnation_that_it_names() {
        let is_accepted = |named: Option<u64>, own: Option<u64>| {
            let mut metadata = MetadataMap::new();
            named.into_iter().for_each(|it| drop(metadata.insert(SPARE_HEADER, it.into())));
            check_spare_call(&metadata, || own).is_ok()
        };
        let calls = [None, Some(ANY_INCARNATION), Some(7), Some(8)];
        assert_eq!(calls.map(|it| is_accepted(it, Some(7))), [true, true, true, false]);
        assert_eq!(calls.map(|it| is_accepted(it, None)), [true, false, false, false]);
    }
}
