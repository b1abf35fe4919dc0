//! Directors behind a BGP router that distributes flows over them by ECMP.

mod fleet;
mod network;
mod servers;

pub use fleet::{RoutedFleet, document};
pub use network::{CLIENT, Daemon, Network, ROUTER, SERVICE, VIP, VIP6, director, real_server};
pub use servers::LONG_RESPONSE_LEN;
