//! Watches the kernel's links, addresses and routes over netlink.

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_core::error_chain::chain;
use lvsmesh_kernel::KernelError;
use lvsmesh_kernel::RouteEvents;
use lvsmesh_kernel::address::{Addresses, Event, Events, Link};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// This machine's network interfaces, by name.
pub type Links = BTreeMap<String, Link>;

/// Delay before monitoring restarts after a failure.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Minimum interval between two checks of the routes, which bounds the cost of a program that keeps removing them.
const MIN_ROUTE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Publishes the kernel's links and forwards address events until `shutdown` is cancelled.
///
/// The receivers of `links` check their routes and rules whenever they are notified, because a link that goes down
/// takes its routes along. They are therefore also notified if a route or rule may have been lost in another way.
pub(crate) async fn monitor(
    links: watch::Sender<Links>,
    address_events: mpsc::Sender<Event>,
    shutdown: CancellationToken,
) {
    loop {
        let failure = tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            failure = watch_netlink(&links, &address_events) => failure,
            failure = watch_routes(&links) => failure,
        };
        if let Err(error) = failure {
            tracing::warn!(error = %chain(&error), "netlink monitoring of links, addresses and routes failed; restarting it");
        }
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            () = sleep(RESTART_DELAY) => {}
        }
    }
}

async fn watch_netlink(
    links: &watch::Sender<Links>,
    address_events: &mpsc::Sender<Event>,
) -> Result<(), KernelError> {
    // Subscribe before the first listing, so that no change is missed in between.
    let mut events = Events::subscribe()?;
    let addresses = Addresses::open()?;
    let mut resync = true;
    loop {
        if std::mem::take(&mut resync) {
            let listed = addresses.links().await?;
            update_links(links, |links| *links = listed);
            forward_event(address_events, Event::Resync);
        }
        match events.next().await? {
            Event::Link(link) => update_links(links, |links| {
                if links.get(&link.name).is_some_and(|old| old.mac != link.mac) {
                    let interface = link.name.clone();
                    forward_event(address_events, Event::LinkMoved { interface });
                }
                // Remove a renamed link's entry under its old name.
                links.retain(|_, other| other.index != link.index);
                links.insert(link.name.clone(), link);
            }),
            Event::LinkGone { interface } => update_links(links, |links| {
                links.remove(&interface);
            }),
            Event::Resync => resync = true,
            event @ (Event::Address { .. }
            | Event::AddressGone { .. }
            | Event::LinkMoved { .. }) => {
                forward_event(address_events, event);
            }
        }
    }
}

async fn watch_routes(links: &watch::Sender<Links>) -> Result<(), KernelError> {
    let mut events = RouteEvents::subscribe()?;
    loop {
        events.changed().await?;
        links.send_modify(|_unchanged| {});
        sleep(MIN_ROUTE_CHECK_INTERVAL).await;
    }
}

fn update_links(links: &watch::Sender<Links>, change: impl FnOnce(&mut Links)) {
    links.send_if_modified(|links| {
        let before = links.clone();
        change(links);
        *links != before
    });
}

/// Sends an address event to the reconciler, or drops it if the channel is full. The queued events already trigger a
/// re-read of all addresses.
fn forward_event(address_events: &mpsc::Sender<Event>, event: Event) {
    if address_events.try_send(event).is_err() {
        tracing::debug!("netlink address notifications were lost; resynchronizing");
    }
}
