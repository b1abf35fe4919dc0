//! A channel to a member that follows the choice between its registered address and its spare.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use http::Request;
use tonic::body::Body;
use tonic::transport::Channel;

use super::authenticator::Callee;
use super::dial::Connector;
use super::peer_routes::{Route, SPARE_HEADER};

/// The lazily connected channels of one route.
#[derive(Clone, Debug)]
struct RouteChannels {
    route: Arc<Route>,
    registered: Channel,
    spare: Option<Channel>,
}

impl RouteChannels {
    fn new(connector: &Connector, callee: Callee, route: Arc<Route>) -> Self {
        let connect = |ip| {
            let address = SocketAddr::new(ip, callee.address.port());
            connector.connect(Callee { address, ..callee }, Arc::clone(&route))
        };
        let spare = route.spare.map(|it| connect(it.address));
        Self { registered: connector.connect(callee, Arc::clone(&route)), spare, route }
    }
}

/// All clones share the connections.
#[derive(Clone, Debug)]
pub(super) struct RoutedChannel {
    connector: Connector,
    callee: Callee,
    channels: Arc<Mutex<RouteChannels>>,
}

impl RoutedChannel {
    pub(super) fn new(connector: &Connector, callee: Callee, route: Arc<Route>) -> Self {
        let channels = Arc::new(Mutex::new(RouteChannels::new(connector, callee, route)));
        Self { connector: connector.clone(), callee, channels }
    }

    fn current(&self) -> RouteChannels {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if channels.route.closed.is_cancelled() {
            let route = self.connector.routes().current(self.callee.address);
            *channels = RouteChannels::new(&self.connector, self.callee, route);
        }
        channels.clone()
    }

    pub(super) fn registered(&self) -> Channel {
        self.current().registered
    }

    /// Returns the channel of the chosen path. On a spare, it names the incarnation that may answer `request`.
    pub(super) fn chosen(&self, request: &mut Request<Body>) -> Channel {
        let RouteChannels { route, registered, spare } = self.current();
        if let Some(spare) = route.spare {
            request.headers_mut().insert(SPARE_HEADER, spare.incarnation.into());
        }
        spare.unwrap_or(registered)
    }
}
