//! Directors behind a BGP router that spreads flows over them.

mod fleet;
mod network;
mod servers;

pub use fleet::{RoutedFleet, document};
pub use network::{CLIENT, Daemon, Network, ROUTER, SERVICE, VIP, VIP6, director, real_server};
pub use servers::LONG_ANSWER;
